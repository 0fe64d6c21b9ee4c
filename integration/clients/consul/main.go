// Consul takes the place of the program consul in the tests of consul/api and of Terraform. They start
// `consul agent -config-file FILE`, and expect Consul's API on the HTTP port that FILE names.
// There they get the gateway at $GATEWAY. All other commands go to the real program, $CONSUL.
//
// Each test expects a Consul of its own, and those of locks and semaphores all use keys below test/.
// So this program renames that folder to test-PID/ in requests, and back in responses.
package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"strings"
	"syscall"
	"time"
)

func main() {
	if len(os.Args) != 4 || os.Args[1] != "agent" {
		log.Fatal(syscall.Exec(os.Getenv("CONSUL"), os.Args, os.Environ()))
	}
	var config struct{ Ports struct{ HTTP int } }
	text, err := os.ReadFile(os.Args[3])
	if err == nil {
		err = json.Unmarshal(text, &config)
	}
	if err != nil {
		log.Fatal(err)
	}
	go exitWithParent()
	log.Fatal(http.ListenAndServe(fmt.Sprintf("127.0.0.1:%d", config.Ports.HTTP), newProxy()))
}

// exitWithParent is for Terraform's tests, which never stop their Consul.
func exitWithParent() {
	for parent := os.Getppid(); os.Getppid() == parent; {
		time.Sleep(100 * time.Millisecond)
	}
	os.Exit(0)
}

func newProxy() http.Handler {
	own := fmt.Sprintf("test-%d/", os.Getpid())
	return &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(&url.URL{Scheme: "http", Host: os.Getenv("GATEWAY")})
			r.Out.URL.Path = strings.Replace(r.Out.URL.Path, "/v1/kv/test/", "/v1/kv/"+own, 1)
		},
		ModifyResponse: func(r *http.Response) error {
			body, err := io.ReadAll(r.Body)
			err = errors.Join(err, r.Body.Close())
			body = bytes.ReplaceAll(body, []byte(`"`+own), []byte(`"test/`))
			r.Body = io.NopCloser(bytes.NewReader(body))
			r.Header.Del("Content-Length")
			return err
		},
	}
}
