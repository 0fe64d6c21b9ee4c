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
	"ringkv/hashring/protocol/asof"
)

func TestAShortHistoryNamesOnlyAKeyThatTheClientMayRead(t *testing.T) {
	router := httpapi.NewRouter(prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
	router.Access = acltest.Start(t, "none", acltest.NewConsul(map[string]acltest.Rules{
		"app": {"app/": consulacl.Read}, "db": {"db/": consulacl.Read}}))
	shortage := func(reach int64) asof.Shortage {
		return asof.Shortage{Short: true, ReachSeconds: reach, RetentionSeconds: 7 * 24 * 3600, LimitBytes: 10 << 30,
			Key: "app/\x1b[2Jbeat", KeyPercent: 93}
	}
	found := shortages{"n1": shortage(2400), "n2": shortage(1999)}
	const begin = "the history on n1, n2 reaches back only 33 minutes instead of 7 days, since it fills the 10GiB " +
		"that it may take. 93 % of it belongs to "
	for token, want := range map[string]string{
		"app":     `the key "app/\x1b[2Jbeat"`,
		"db":      "a key that this token may not read",
		"unknown": "a key that this token may not read",
	} {
		r := httptest.NewRequest("GET", "/cluster?token="+token, nil)
		todos := (&overview{router: router}).historyTodos(r, found)
		if len(todos) != 1 || todos[0].Trouble != begin+want || strings.Contains(todos[0].Do, "beat") {
			t.Errorf("with the token %q: %q, want %q", token, todos, begin+want)
		}
	}
}

func TestAShortHistoryNamesTheLargestNeed(t *testing.T) {
	const week = 7 * 24 * 3600
	groups := shortages{
		"n1": {Short: true, RetentionSeconds: week, ReachSeconds: 200, NeededBytes: 12<<30 + 1},
		"n2": {Short: true, RetentionSeconds: week, ReachSeconds: 300, NeededBytes: 11 << 30, MissingDiskBytes: 300 << 20},
		"n3": {Short: true, RetentionSeconds: week, ReachSeconds: 100}, // an older release
	}.byCause()
	want := "restart the nodes one by one with a larger -history-size, or with a shorter -history. " +
		"At the present rate, 7 days need -history-size 13GiB, and 300MiB more room on the disk"
	if got := groups[0].todo("").Do; got != want {
		t.Errorf("the advice is %q", got)
	}
}

func TestALossOfHistoryIsNamedWithItsCause(t *testing.T) {
	const week = 7 * 24 * 3600
	todos := historyLosses{
		"n1": {Cause: asof.UnreadableFile, ReachSeconds: 9000, RetentionSeconds: week},
		"n2": {Cause: asof.UnreadableFile, ReachSeconds: 600, RetentionSeconds: week},
		"n3": {Cause: asof.FullDisk, ReachSeconds: 60, RetentionSeconds: week},
	}.todos()
	want := "the history on n1, n2 reaches back only 10 minutes instead of 7 days, since the disk kept failing to read a file of it"
	if len(todos) != 2 || todos[1].Trouble != want || !strings.Contains(todos[0].Trouble, "n3") {
		t.Errorf("the status has %q", todos)
	}
}
