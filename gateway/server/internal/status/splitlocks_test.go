package status

import (
	"context"
	"encoding/json"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/consul/api"
	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/auth/consulacl"
	"ringkv/gateway/auth/consulacl/acltest"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/monitor/diagnosis"
	"ringkv/hashring/placement"
)

// oldCopies is a Consul in which the session "other" holds app/lock and vault/lock.
type oldCopies struct {
	readers map[string]bool // the tokens that may read the locks; "" is the gateway's
	down    bool
	reads   int
}

func (c *oldCopies) RoundTrip(r *http.Request) (*http.Response, error) {
	c.reads++
	w := httptest.NewRecorder()
	var result struct {
		api.TxnResponse
		ResultsFilteredByACLs bool
	}
	switch {
	case c.down:
		w.WriteHeader(http.StatusInternalServerError)
	case !c.readers[r.Header.Get("X-Consul-Token")]:
		result.ResultsFilteredByACLs = true
	default:
		for _, key := range []string{"app/lock", "vault/lock"} {
			result.Results = append(result.Results, &api.TxnResult{KV: &api.KVPair{Key: key, Session: "other"}})
		}
	}
	err := json.NewEncoder(w).Encode(result)
	return w.Result(), err
}

func (c *oldCopies) finder(t *testing.T, router *httpapi.Router) *splitFinder {
	t.Setenv("CONSUL_HTTP_TOKEN", "")
	f, err := newSplitFinder(&overview{router: router})
	if err != nil {
		t.Fatal(err)
	}
	f.hasOtherHolder = func(old *api.KVPair, holder string) bool { return old.Session != holder }
	f.locks = func(context.Context, *placement.View) map[string]string {
		return map[string]string{"app/lock": "ours", "vault/lock": "ours", "only/in/ringkv": "ours"}
	}
	if f.consul, err = api.NewClient(&api.Config{HttpClient: &http.Client{Transport: c}}); err != nil {
		t.Fatal(err)
	}
	f.forClients = f.consul
	return f
}

func TestTheSearchForSplitLocksIsRareAndOutlastsAnOutage(t *testing.T) {
	consul := &oldCopies{readers: map[string]bool{"": true}}
	synctest.Test(t, func(t *testing.T) {
		f := consul.finder(t, nil)
		for i := range 60 {
			consul.down = i >= 30
			if split := f.find(nil); len(split.found) != 2 || len(split.hidden) != 0 {
				t.Fatalf("after %d seconds, the search has found %v", i, split)
			}
			time.Sleep(time.Second)
		}
	})
	if consul.reads != 12 {
		t.Errorf("a status each second has cost Consul %d reads in a minute, want 12", consul.reads)
	}
}

func TestStatusNamesOnlySplitLocksThatTheClientMayRead(t *testing.T) {
	router := httpapi.NewRouter(prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
	router.Access = acltest.Start(t, "none", acltest.NewConsul(map[string]acltest.Rules{
		"app": {"app/": consulacl.Read}, "all": {"": consulacl.Read}}))
	for _, tt := range []struct {
		gatewayReads bool
		token        string
		locks        int
		says         string
	}{
		{true, "all", 2, `("app/lock" of session other, "vault/lock" of session other)`},
		{true, "app", 2, `("app/lock" of session other and 1 more)`},
		{true, "", 2, "(a token that may read the keys shows them)"},
		{false, "all", 2, `"vault/lock" of session other)`},
		{false, "app", 1, `("app/lock" of session other)`},
		{false, "", 0, "no alert would report"},
		{false, "unknown", 0, "no alert would report"},
	} {
		f := (&oldCopies{readers: map[string]bool{"": tt.gatewayReads, "all": true, "app": true}}).finder(t, router)
		s := f.report(httptest.NewRequest("GET", "/cluster?token="+tt.token, nil), diagnosis.Status{State: diagnosis.Well},
			f.find(nil))
		text := s.Text()
		if s.SplitLocks != tt.locks || (s.State == diagnosis.Short) != (tt.locks > 0) || !strings.Contains(text, tt.says) ||
			strings.Contains(text, "vault/") != (tt.token == "all") || strings.Contains(text, "no alert") == tt.gatewayReads {
			t.Errorf("%+v: the status is %s with %d locks:\n%s", tt, s.State, s.SplitLocks, text)
		}
		advisesDeletion := strings.Contains(text, "finish") || strings.Contains(text, "delete")
		if advisesDeletion || strings.Contains(text, "key:read on the locks") == tt.gatewayReads {
			t.Errorf("%+v: want advice that frees no lock in Consul:\n%s", tt, text)
		}
	}
}
