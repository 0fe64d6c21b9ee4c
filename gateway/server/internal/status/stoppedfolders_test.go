package status

import (
	"fmt"
	"log/slog"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/auth/consulacl"
	"ringkv/gateway/auth/consulacl/acltest"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/monitor/diagnosis"
)

func TestStatusNamesOnlyStoppedFoldersThatTheClientMayRead(t *testing.T) {
	o := &overview{router: httpapi.NewRouter(prometheus.NewRegistry(), slog.New(slog.DiscardHandler))}
	o.router.Access = acltest.Start(t, "none", acltest.NewConsul(map[string]acltest.Rules{
		"app": {"app/": consulacl.Read}, "all": {"": consulacl.Read}}))
	stopped := []diagnosis.StoppedFolder{{Folder: "app/"}, {Folder: "secret'\x1b/"}}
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
