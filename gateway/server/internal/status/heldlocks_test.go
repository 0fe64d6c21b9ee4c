package status

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/deploy/subprocess"
	"ringkv/gateway/auth/consulacl"
	"ringkv/gateway/auth/consulacl/acltest"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/program"
	"ringkv/hashring/membership"
	"ringkv/hashring/protocol/nodeclient"
	"ringkv/hashring/protocol/wire"
)

func TestLocksHasOnlyKeysThatTheClientMayRead(t *testing.T) {
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/locks" {
			_, _ = io.WriteString(w, `{"admin/lock":"s1","app/lock":"s2","web/lock":"s3"}`)
		}
	}))
	t.Cleanup(node.Close)
	quiet := slog.New(slog.DiscardHandler)
	source, err := membership.FromList([]string{node.Listener.Addr().String()}, membership.Options{Replicas: 1, Log: quiet})
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() { _ = source.Run(t.Context()) })
	if err := subprocess.Await(t.Context(), "the node passes", func(context.Context) error {
		if why := source.Waits(); why != "" {
			return errors.New(why)
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	router := httpapi.NewRouter(prometheus.NewRegistry(), quiet)
	router.Access = acltest.Start(t, "none", acltest.NewConsul(map[string]acltest.Rules{
		"app": {"app/": consulacl.Read}, "db": {"db/": consulacl.Read}, "all": {"": consulacl.Read}}))
	o := &overview{Program: &program.Program{Source: source}, Nodes: nodeclient.New(wire.Dial),
		router: router}
	router.Get("/locks", o.showLocks)
	for token, want := range map[string]map[string]string{
		"all":     {"admin/lock": "s1", "app/lock": "s2", "web/lock": "s3"},
		"app":     {"app/lock": "s2"},
		"db":      {},
		"unknown": nil,
	} {
		w := httptest.NewRecorder()
		router.ServeHTTP(w, httptest.NewRequest("GET", "/locks?token="+token, nil))
		var got map[string]string
		if (want == nil && w.Code != http.StatusForbidden) ||
			(want != nil && (json.Unmarshal(w.Body.Bytes(), &got) != nil || !maps.Equal(got, want))) {
			t.Errorf("with the token %q: %d %s, want %v", token, w.Code, w.Body, want)
		}
	}
}
