package webui_test

import (
	"fmt"
	"log/slog"
	"net/http"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/handlers/consulkv"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/clustertest"
)

// The gateways have -from-consul '*'. app/ and half/ours/ are adopted.
func TestTheListMarksWhatIsInConsul(t *testing.T) {
	b := startBrowser(t)
	s, r := clustertest.NewStore(t), httpapi.NewRouter(prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
	for _, key := range []string{"app/a", "half/ours/a", "half/theirs", "top", "web/a"} {
		s.Seed(record.Record{Key: key, Value: []byte("1")})
	}
	httpapi.MountKV(r, authz.NewStore(s), httpapi.Limits{MaxValue: 8 << 20, MaxInflight: 64 << 20})
	consulkv.Mount(r, authz.NewConsulStore(s), authz.NewWatcher(nil, nil), consulkv.Options{})
	r.Get("/list/", func(w http.ResponseWriter, r *http.Request) error {
		own := map[string]struct{ inConsul, folders string }{
			"/list/": {"*", `"app/","half/"`}, "/list/half/": {"half/", `"half/ours/"`}}[r.URL.Path]
		if own.inConsul != "" {
			w.Header().Set(httpapi.InConsulHeader, own.inConsul)
		}
		_, err := fmt.Fprintf(w, `{"keys":[],"folders":[%s]}`, own.folders)
		return err
	})
	u := userOf(t, b, r)
	u.open("top")
	u.await(`all('#folder li').join() === 'app/,half/ partly in Consul,top in Consul,web/ in Consul'`)
}
