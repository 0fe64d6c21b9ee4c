package settings

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"testing"

	"github.com/hashicorp/consul/api"
)

func serverNameOf(t *testing.T, address string) *serverName {
	t.Helper()
	config := api.DefaultConfig()
	config.Address, config.HttpAuth = address, &api.HttpBasicAuth{Username: "user"}
	if _, err := api.NewClient(config); err != nil {
		t.Fatal(err)
	}
	return newServerName(config)
}

func TestOnlyANameHasAChoiceOfServers(t *testing.T) {
	for address, want := range map[string]string{"consul.test:8500": "consul.test 8500", "https://consul.test": "consul.test 443",
		"localhost:8500": "", "127.0.0.1:8500": "", "http://[::1]:8500": "", "unix:///run/consul.sock": "", "unix://consul.sock": ""} {
		got := ""
		if name := serverNameOf(t, address); name != nil {
			got = name.host + " " + name.port
		}
		if got != want {
			t.Errorf("%s has the servers %q, want %q", address, got, want)
		}
	}
}

func TestOneServerOfANameIsAskedOrSkipped(t *testing.T) {
	answers := make(chan string, 1)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if user, _, _ := r.BasicAuth(); user != "user" || r.URL.Path != "/prefix/v1/status/leader" {
			t.Errorf("the user %q asks for %s", user, r.URL.Path)
		}
		_, _ = io.WriteString(w, <-answers)
	}))
	defer server.Close()
	addr := netip.MustParseAddrPort(server.Listener.Addr().String())
	name := serverNameOf(t, "http://consul.test"+server.URL[len("http://127.0.0.1"):]+"/prefix")
	for answer, want := range map[string]leaderState{`"10.0.0.1:8300"`: hasLeader, `""`: noLeader, "<html>": noAnswer} {
		answers <- answer
		if got := name.askForLeader(t.Context(), addr.Addr()); got != want {
			t.Errorf("the answer %s is the state %d, want %d", answer, got, want)
		}
	}
	name.host = addr.Addr().String()
	if _, _, err := name.dial(t.Context(), []netip.Addr{addr.Addr()}); !errors.Is(err, errSkipped) {
		t.Errorf("dial of a skipped server: %v", err)
	}
	conn, reached, err := name.dial(t.Context(), nil)
	if err != nil || reached != addr.Addr() {
		t.Fatalf("dial = %v, %v, want %v", reached, err, addr.Addr())
	}
	_ = conn.Close()
}
