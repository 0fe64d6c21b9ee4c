package backupcmd

import (
	"fmt"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
)

// proxyTo returns the address of a proxy to the gateway, which passes every request to intercept.
func proxyTo(s clitest.Shell, intercept func(w http.ResponseWriter, r *http.Request, gateway http.Handler)) string {
	s.T.Helper()
	transport := &http.Transport{DialContext: s.DialContext}
	gateway := &httputil.ReverseProxy{Transport: transport,
		Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(&url.URL{Scheme: "http", Host: s.Address(s.T, "g1")}) }}
	*s.Proxies++
	listener, err := s.Machine().Listen(fmt.Sprint(":", 9000+*s.Proxies))
	if err != nil {
		s.T.Fatal(err)
	}
	proxy := http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { intercept(w, r, gateway) })}
	go func() { _ = proxy.Serve(listener) }() // it only ends with Close
	s.T.Cleanup(func() {
		_ = proxy.Close()
		transport.CloseIdleConnections()
	})
	return listener.Addr().String()
}

func TestImportReplacePrintsItsUndo(t *testing.T) {
	tier.CI(t)
	clitest.WithBatches(t, func(t *testing.T, direct clitest.Shell) {
		for _, dropsMark := range []bool{false, true} {
			folder, file := map[bool]string{false: "marked/", true: "unmarked/"}[dropsMark], filepath.Join(t.TempDir(), "keys")
			lines := `{"key":"F/a-equal","value":"1"}{"key":"F/changed","value":"new"}{"key":"F/created","value":"new"}`
			if err := os.WriteFile(file, []byte(strings.ReplaceAll(lines, "F/", folder)), 0o600); err != nil {
				t.Fatal(err)
			}
			direct.SendToGateway("POST", "/import", strings.ReplaceAll(
				`{"key":"F/a-equal","value":"1"}`+"\n"+`{"key":"F/changed","value":"old"}`+"\n", "F/", folder))
			time.Sleep(time.Millisecond)
			s := direct.With("RINGKV_GATEWAY=" + proxyTo(direct, func(w http.ResponseWriter, r *http.Request, gateway http.Handler) {
				if dropsMark {
					r.Header.Del(record.RunHeader)
				}
				if r.URL.Path == "/import" { // another client writes to the folder meanwhile
					direct.Put(folder+"theirs", time.Now().String())
				}
				gateway.ServeHTTP(w, r)
			}))
			changed := s.Keys(folder + "c")

			if out := s.Run(0, "would be stored", "ringkv import -replace -dry-run "+file); strings.Contains(out, "undo") {
				t.Errorf("a dry run prints an undo:\n%s", out)
			}
			undo := clitest.UndoLineIn(s.Run(0, "3 keys stored", "ringkv import -replace "+file))
			time.Sleep(time.Millisecond)
			if out := s.Run(0, "3 keys stored", "ringkv import -replace "+file); strings.Contains(out, "undo") {
				t.Errorf("an import that changes nothing prints an undo:\n%s", out)
			}
			time.Sleep(time.Second)
			theirs := s.Keys(folder + "theirs")
			direct.Run(0, "keys changed", undo)
			s.ExpectKeys(folder+"c", changed)
			if !dropsMark {
				s.ExpectKeys(folder+"theirs", theirs)
			}
		}
	})
}

func TestImportReadsNoLogOfItsFolderIfItsFirstKeyHasChanged(t *testing.T) {
	clitest.WithBatches(t, func(t *testing.T, direct clitest.Shell) {
		before := direct.ImportKeys("app/", 2)
		file := filepath.Join(t.TempDir(), "keys")
		if err := os.WriteFile(file, []byte(`{"key":"app/000","value":"new"}{"key":"app/001","value":"new"}`), 0o600); err != nil {
			t.Fatal(err)
		}
		var hasStored atomic.Bool
		s := direct.With("RINGKV_GATEWAY=" + proxyTo(direct, func(w http.ResponseWriter, r *http.Request, gateway http.Handler) {
			if r.URL.Path == "/import" {
				hasStored.Store(true)
			}
			if r.URL.Path == "/log/app/" && hasStored.Load() {
				t.Error("the import reads the log of its folder")
			}
			gateway.ServeHTTP(w, r)
		}))
		undo := clitest.UndoLineIn(s.Run(0, "2 keys stored", "ringkv import -replace "+file))
		time.Sleep(time.Second)
		direct.Run(0, "keys changed", undo)
		direct.ExpectKeys("app/", before)
	})
}
