package inprocess_test

import (
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/gateway/client"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// clientFromEnv takes variables as NAME=VALUE. The tests of the ringkv command cover more of them.
func clientFromEnv(t *testing.T, variables ...string) *client.Client {
	t.Helper()
	kv, err := client.FromEnv(func(name string) string {
		for _, variable := range variables {
			if value, ok := strings.CutPrefix(variable, name+"="); ok {
				return value
			}
		}
		return ""
	})
	if err != nil {
		t.Fatal(err)
	}
	return kv
}

func TestClientTakesItsAddressFromTheEnvironment(t *testing.T) {
	for env, want := range map[string]string{
		"":                                      "http://localhost:8001",
		"CONSUL_HTTP_SSL=true":                  "https://localhost:8001",
		"CONSUL_HTTP_ADDR=a:1/as/web-01":        "http://a:1/as/web-01",
		"CONSUL_HTTP_ADDR=a:1 RINGKV_GATEWAY=b": "http://b:8001",
	} {
		if got := clientFromEnv(t, strings.Fields(env)...).Address; got != want {
			t.Errorf("with %q, the address is %s, want %s", env, got, want)
		}
	}
}

func TestClientFromEnvSpeaksHTTP1OverTLS(t *testing.T) {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprintf(w, `{"success":true,"value":"%s %s"}`, r.Proto, r.Header.Get("X-Consul-Token"))
	}))
	server.EnableHTTP2 = true
	server.StartTLS()
	defer server.Close()
	ca := filepath.Join(t.TempDir(), "ca.pem")
	text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	if err := os.WriteFile(ca, text, 0o600); err != nil {
		t.Fatal(err)
	}
	kv := clientFromEnv(t, "CONSUL_HTTP_ADDR="+server.Listener.Addr().String(), "CONSUL_HTTP_SSL=true",
		"CONSUL_CACERT="+ca, "CONSUL_HTTP_TOKEN=secret")
	if got, _, err := kv.Get(t.Context(), "k"); string(got) != "HTTP/1.1 secret" {
		t.Errorf("the server sees %q, %v", got, err)
	}
}

func TestClientWatchSurvivesARotationOfItsToken(t *testing.T) {
	tier.CI(t)
	withClient(t, func(t *testing.T, c *inprocess.Cluster, _ *client.Client) {
		var valid atomic.Value
		gateway := c.Serve(t, "s1", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			for r.Header.Get("X-Consul-Token") == valid.Load() && r.Context().Err() == nil {
				fmt.Fprintln(w, `{"key":"k"}`+"\n"+`{"cursor":"1"}`)
				w.(http.Flusher).Flush()
				time.Sleep(time.Second)
			}
			fmt.Fprintln(w, `{"error":"forbidden","outcome":"none","detail":"ACL not found"}`)
		}))
		file := filepath.Join(t.TempDir(), "token")
		store := func(token string) {
			if err := os.WriteFile(file, []byte(token+"\n"), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		valid.Store("old")
		store("old")
		kv, ended := clientFromEnv(t, "RINGKV_GATEWAY="+gateway, "CONSUL_HTTP_TOKEN_FILE="+file), make(chan error, 1)
		kv.HTTP = clientOf(t, c, gateway).HTTP
		store("") // the last token stays in use
		go func() { ended <- kv.Watch(t.Context(), "", func(map[string]client.Entry) error { return nil }) }()
		time.Sleep(5 * time.Second)
		valid.Store("new")
		time.Sleep(5 * time.Second)
		store("new")
		if time.Sleep(time.Minute); len(ended) > 0 {
			t.Fatalf("the rotation ends Watch: %v", <-ended)
		}
		valid.Store("another")
		if time.Sleep(time.Minute); len(ended) == 0 {
			t.Error("Watch hides that its token is revoked")
		}
		kv.Token = "another"
		if err := watchOnce(t, kv, ""); err != errDelivered {
			t.Errorf("with the caller's own token, Watch = %v", err)
		}
		time.Sleep(2 * time.Second) // lets the handler end
	})
}
