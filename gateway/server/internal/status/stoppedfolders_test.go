package status

import (
	"fmt"
	"log/slog"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/auth/access"
	"ringkv/gateway/auth/access/accesstest"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/monitor/health"
)

func TestStatusNamesOnlyStoppedFoldersThatTheClientMayRead(t *testing.T) {
	o := &overview{router: httpapi.NewRouter(prometheus.NewRegistry(), slog.New(slog.DiscardHandler))}
	o.router.Access = accesstest.Start(t, "none", accesstest.NewConsul(map[string]accesstest.Rules{
		"app": {"app/": access.Read}, "all": {"": access.Read}}))
	stopped := []health.StoppedFolder{{Folder: "app/"}, {Folder: "secret'\x1b/"}}
	for token, want := range map[string]struct{ app, secret bool }{"all": {true, true}, "app": {app: true}, "": {}} {
		got := fmt.Sprint(o.stoppedFoldersTodo(httptest.NewRequest("GET", "/cluster?token="+token, nil), stopped))
		if strings.Contains(got, "app/") != want.app || strings.Contains(got, "secret") != want.secret {
			t.Errorf("with the token %q: %s, want the names %+v", token, got, want)
		}
		if strings.Contains(got, "\x1b") {
			t.Errorf("with the token %q, the status is unfit for a terminal: %q", token, got)
		}
	}
}
