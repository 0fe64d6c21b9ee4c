package status

import (
	"log/slog"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/auth/consulacl"
	"ringkv/gateway/auth/consulacl/acltest"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/monitor/diagnosis"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

func TestStatusNamesOnlyDeletionsThatTheClientMayRead(t *testing.T) {
	o := &overview{router: httpapi.NewRouter(prometheus.NewRegistry(), slog.New(slog.DiscardHandler))}
	o.router.Access = acltest.Start(t, "none", acltest.NewConsul(map[string]acltest.Rules{
		"app": {"app/": consulacl.Read}, "all": {"": consulacl.Read}}))
	var facts diagnosis.Facts
	facts.Copies.Deletions = []wire.StandingDeletion{
		{ID: record.Version{HLC: 2}, Prefix: "secret\x1b/"}, // the node is still counting
		{ID: record.Version{HLC: 1}, Prefix: "app/", Written: 90, Keys: 100},
		{ID: record.Version{HLC: 1}, Prefix: "app/", Written: 50, Keys: 200},
		{ID: record.Version{HLC: 1}, Prefix: "app/", Written: 50, Keys: 100},
		{ID: record.Version{HLC: 3}, Written: 999, Keys: 1000},
	}
	deletions := facts.Deletions()
	const hidden = "a folder that your token may not read"
	for _, tt := range []struct{ token, app, secret string }{
		{"", hidden, hidden}, {"app", `"app/"`, hidden}, {"all", `"app/"`, `"secret\x1b/"`},
	} {
		status := diagnosis.Status{Deletions: o.visibleDeletions(httptest.NewRequest("GET", "/cluster?token="+tt.token, nil), deletions)}
		_, notes := status.TextParts()
		got := strings.ReplaceAll(notes, "Writing the tombstones for the deletion of ", "")
		if want := "\n" + tt.app + ": 25 % done.\n" + tt.secret + ": 0 % done.\nall keys: 99 % done.\n"; got != want {
			t.Errorf("with the token %q, the status says%swant%s", tt.token, got, want)
		}
	}
}
