package consulacl

import (
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/consul/api"
)

func TestAskTokenless(t *testing.T) {
	for name, tt := range map[string]struct {
		anonymous map[string]Permission // nil for a Consul without ACLs
		want      Tokenless
	}{
		"no ACLs":         {nil, Tokenless{}},
		"deny":            {map[string]Permission{}, Tokenless{ACLs: true}},
		"a public folder": {map[string]Permission{"public/": Read}, Tokenless{ACLs: true}},
		"reads":           {map[string]Permission{"": Read}, Tokenless{ACLs: true, Read: true}},
		"the placement":   {map[string]Permission{"ringkv/": Write}, Tokenless{ACLs: true, Write: true}},
		"all but that":    {map[string]Permission{"": Write, "ringkv/": "deny"}, Tokenless{ACLs: true, Read: true, Write: true}},
	} {
		for _, trust := range []string{"auto", "any"} {
			synctest.Test(t, func(t *testing.T) {
				f := newFake()
				f.tokens[anonymous] = tt.anonymous
				if tt.anonymous == nil {
					f.tokens = nil
				}
				ac := start(t, f, trust)
				time.Sleep(time.Second)
				f.change(func() { f.calls = nil })
				if got, err := ac.AskTokenless(t.Context()); got != tt.want || err != nil {
					t.Errorf("%s, -trust %s: %+v, %v, want %+v", name, trust, got, err, tt.want)
				}
				if tt.want.ACLs && slices.Contains(f.calls, ac.probeToken) {
					t.Errorf("%s, -trust %s: Consul has to log an unknown token", name, trust)
				}
				f.change(func() { f.down = errors.New("connection refused") })
				if _, err := ac.AskTokenless(t.Context()); err == nil {
					t.Errorf("%s, -trust %s: no error during an outage", name, trust)
				}
			})
		}
	}
}

func TestAskTokenlessFindsWhoMayRegister(t *testing.T) {
	for allowed, want := range map[string]bool{"": true, anonymous: true, "the program's own": false} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != authorizePath {
				_, _ = io.WriteString(w, `{"Errors":[{"OpIndex":0,"What":"Permission denied"},{"OpIndex":1,"What":"Permission denied"}]}`)
				return
			}
			_ = json.NewEncoder(w).Encode([]map[string]bool{{}, {"Allow": r.Header.Get("X-Consul-Token") == allowed}})
		}))
		config := api.DefaultConfig()
		config.Address, config.Token = server.URL, "the program's own"
		consul, err := NewConsul(config, func() string { return config.Token })
		if err != nil {
			t.Fatal(err)
		}
		ac := &Control{Consul: consul}
		if got, err := ac.AskTokenless(t.Context(), "nodes", "gateways"); got.Register != want || err != nil {
			t.Errorf("the token %q may register: %+v, %v", allowed, got, err)
		}
		server.Close()
	}
}
