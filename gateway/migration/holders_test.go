package migration_test

import (
	"fmt"
	"net/http"
	"testing"

	"ringkv/hashring/protocol/record"
)

// The nodes of this test never free a key, so each write comes before they do.
func TestRingkvsOwnRoutesFindTheKeysOfAnEndedSessionDeleted(t *testing.T) {
	inWorld(t, func(w *world) {
		g := w.gateway("")
		w.consul.ended["s"] = true
		imported := `{"key":"k","value":"new"}`
		// Once an import has met a key that exists, it reads the later keys first.
		afterExisting := ""
		for i := range 100 {
			w.inRingkv("old", fmt.Sprint("existing", i))
			afterExisting += fmt.Sprintf(`{"key":"existing%d","value":"new"}`+"\n", i)
		}
		for _, line := range []string{
			"POST /import " + imported,
			"POST /import " + afterExisting + imported,
			"POST /import?replace " + imported,
			`POST /apply/ {"keys":[` + imported + `]}`,
		} {
			w.nodes.Seed(record.Record{Key: "k", Value: []byte("old"), Lock: &record.Lock{Session: "s", Delete: true}})
			g.want(line, http.StatusOK)
			if rec := w.nodes.Held("k"); string(rec.Value) != "new" || rec.Holder() != "" {
				t.Errorf("%.60q leaves %q with the holder %q", line, rec.Value, rec.Holder())
			}
		}
	})
}
