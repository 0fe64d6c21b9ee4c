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
)

func TestStatusNamesOnlyLocksThatTheClientMayRead(t *testing.T) {
	router := httpapi.NewRouter(prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
	router.Access = acltest.Start(t, "none", acltest.NewConsul(map[string]acltest.Rules{
		"app": {"app/": consulacl.Read}, "all": {"": consulacl.Read}}))
	holders := map[string]string{"app/leader": "s1", "secret/\x1b": "s2"}
	for token, want := range map[string]string{
		"all":     `("app/leader" of session s1, "secret/\x1b" of session s2)`,
		"app":     `("app/leader" of session s1 and 1 more)`,
		"":        "(a token that may read the keys shows them)",
		"unknown": "(a token that may read the keys shows them)",
	} {
		got := endlessLocksTodo(router, httptest.NewRequest("GET", "/cluster?token="+token, nil), holders).Trouble
		if !strings.Contains(got, "2 locks") || !strings.HasSuffix(got, want) {
			t.Errorf("with the token %q: %s, want 2 locks %s", token, got, want)
		}
	}
}
