package changecmd

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/gateway/formats/keyfile"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/inprocess"
)

// A racedGateway is a stepper whose exports differ. The last one repeats, but app/busy gets a new version each time.
// Besides names, an export may have these words: SLOW for a keep-alive, and CUT to break off.
type racedGateway struct {
	stepper
	exports []string
	asked   int
}

func (g *racedGateway) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Path != "/export" {
		return g.stepper.RoundTrip(r)
	}
	w := httptest.NewRecorder()
	w.Header().Set("Content-Type", "application/x-ndjson")
	for name := range strings.FieldsSeq(g.exports[min(g.asked, len(g.exports)-1)]) {
		if text, isWord := map[string]string{"SLOW": "\n", "CUT": `{"key"`}[name]; isWord {
			fmt.Fprint(w, text)
			continue
		}
		rec := record.Record{Key: "app/" + name, Value: []byte("1"), Version: clitest.Ago(5)}
		if name == "busy" {
			rec.Version = clitest.Ago(50 - g.asked)
		} else if name == "lease" {
			rec.Expires = 1 << 32
		}
		_, _ = w.Write(keyfile.AppendLine(nil, rec))
	}
	g.asked++
	return w.Result(), nil
}

func TestAPlanIsRepeatedOnlyAfterATornExport(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := os.WriteFile("m", []byte("2"), 0o600); err != nil {
		t.Fatal(err)
	}
	// Where a and z appear, one transaction has created them.
	for _, tt := range []struct {
		flags   string
		exports []string
		asked   int
		says    string
	}{
		{"-delete", []string{"busy m"}, 1, "2 of 2 keys changed"},
		{"-delete", []string{"m CUT", "z", "a m z"}, 3, "3 of 3 keys changed"},
		{"-delete", []string{"CUT", "a m z"}, 2, "3 of 3 keys changed"}, // it starts over, and doesn't resume
		{"-delete", []string{"SLOW m SLOW z"}, 1, "2 of 2 keys changed"},
		{"-delete", []string{"m CUT", "z", "a CUT", "m z", "a m z"}, 5, "3 of 3 keys changed"},
		{"", slices.Repeat([]string{"busy CUT", "m"}, 2), 4, "1 of 1 key changed"},
		{"-delete", slices.Repeat([]string{"busy CUT", "m"}, 6), 12, "nothing was changed: the keys can't be read as a snapshot"},
		{"-delete -dry-run", slices.Repeat([]string{"busy CUT", "m"}, 6), 12, "app/busy\tdelete"},
	} {
		g := &racedGateway{commits: []string{"200"}, exports: tt.exports}
		out, _, err := clitest.PlayOver(t, g, Apply, strings.Fields(tt.flags+" -yes . app")...)
		if !strings.Contains(fmt.Sprint(out, err), tt.says) || g.asked != tt.asked {
			t.Errorf("%+v, after %d exports:\n%s%v", tt, g.asked, out, err)
		}
	}
}

func TestAPlanReadsEachFolderOnce(t *testing.T) {
	clitest.WithShell(t, clitest.SmallCluster, func(t *testing.T, s clitest.Shell) {
		place, dir := t.TempDir(), directoryOf(t, "a=3")
		s.Put("app/a", "1")
		s.Put("app/b", "1")
		s.Put("partly/a", "2")
		s.Run(0, "", "ringkv backup "+place)
		before := clitest.TimeArgument()
		s.Put("app/a", "2")

		var reads atomic.Int64
		counted := s.With("RINGKV_GATEWAY=" + s.Listen(9000, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/export" || (r.URL.Path == "/log/app/" && r.URL.Query().Has("snapshot")) {
				reads.Add(1)
			}
			s.Proxy().ServeHTTP(w, r)
		})))
		for _, tt := range []struct {
			line   string
			status int
			reads  int64
		}{
			{"rm -r -dry-run app/", 0, 1},
			{"apply -dry-run " + dir + " app/", 1, 1},
			{"cp -r -dry-run app/ new/", 0, 2},
			{"mv -r -dry-run app/ partly/", 0, 2},
			{"cp -r -dry-run app/ partly/", 0, 3}, // the plan leaves out a key that is equal
			{"undo -dry-run -to " + before + " app/", 0, 1},
			{"restore -replace -dry-run " + place, 0, 1},
		} {
			counted.Run(tt.status, `app/[ab]\t`, "ringkv "+tt.line)
			if got := reads.Swap(0); got != tt.reads {
				t.Errorf("%s reads %d times, want %d", tt.line, got, tt.reads)
			}
		}
	})
}

// setInOneTransaction gives keys a value, or deletes them if that is empty.
func setInOneTransaction(c clitest.Cluster, value string, keys ...string) {
	var ops api.TxnOps
	for _, key := range keys {
		op := &api.KVTxnOp{Verb: api.KVSet, Key: key, Value: []byte(value)}
		if value == "" {
			op = &api.KVTxnOp{Verb: api.KVDelete, Key: key}
		}
		ops = append(ops, &api.TxnOp{KV: op})
	}
	body, _ := json.Marshal(ops)
	c.Send("PUT", "/v1/txn", "", body)
}

func TestNoPlanHasHalfOfATransaction(t *testing.T) {
	clitest.WithCluster(t, inprocess.Options{Static: true}, func(t *testing.T, c clitest.Cluster) {
		var lines strings.Builder
		for i := range 100 {
			fmt.Fprintf(&lines, `{"key":"app/m%03d","value":"v"}`+"\n", i)
		}
		c.SendToGateway("POST", "/import", lines.String())
		var stop atomic.Bool
		var writer sync.WaitGroup
		defer writer.Wait()
		defer stop.Store(true)
		writer.Go(func() {
			for n := 0; !stop.Load(); n++ {
				setInOneTransaction(c, []string{"v", ""}[n%2], "app/a", "app/z")
				time.Sleep(time.Millisecond)
			}
		})
		seen := map[bool]int{}
		for i := range 40 {
			time.Sleep(time.Duration(1+i%3) * time.Millisecond) // so that the export begins together with a transaction
			rows := c.Expect(0, "", "rm", "-r", "-dry-run", "app/")
			hasFirst := strings.Contains(rows, "app/a\t")
			if hasFirst != strings.Contains(rows, "app/z\t") {
				t.Errorf("the plan has only one of app/a and app/z:\n%s", rows)
			}
			seen[hasFirst]++
		}
		if len(seen) < 2 {
			t.Errorf("all plans have seen the same state: %v", seen)
		}
	})
}

func TestACopyHasAllOfATransactionAcrossItsFolders(t *testing.T) {
	clitest.WithShell(t, clitest.SmallCluster, func(t *testing.T, s clitest.Shell) {
		setInOneTransaction(s.Cluster, "old", "from/a", "from/b", "to/a")
		var between sync.Once
		raced := s.Answering("/export", func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Query().Get("prefix") == "from/" {
				between.Do(func() { setInOneTransaction(s.Cluster, "new", "from/b", "to/a") })
			}
			s.Proxy().ServeHTTP(w, r)
		})
		raced.Run(0, "2 of 2 keys copied", "ringkv cp -r -replace -yes from/ to/")
		s.ExpectValue("to/a", "old")
		s.ExpectValue("to/b", "new")
	})
}

func TestAPlanSaysThatAKeyLosesItsTTL(t *testing.T) {
	for name, want := range map[string]bool{"lease": true, "m": false} {
		t.Chdir(t.TempDir())
		if err := os.WriteFile(name, []byte("2"), 0o600); err != nil {
			t.Fatal(err)
		}
		said, g := clitest.Hints(t), &racedGateway{commits: []string{"200"}, exports: []string{name}}
		_, _, err := clitest.PlayOver(t, g, Apply, "-yes", ".", "app")
		if text := said(); err != nil || strings.Contains(text, "removes the ttl of") != want {
			t.Errorf("for %s, apply says %q (%v)", name, text, err)
		}
	}
}

func TestApplyDoesNotCallAFolderWithNewKeysUpToDate(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := os.WriteFile("m", []byte("1"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, flag := range []string{"-yes", "-dry-run"} {
		g := new(racedGateway)
		for n := range 6 {
			g.exports = append(g.exports, "m CUT", fmt.Sprint("z", n))
		}
		if _, _, err := clitest.PlayOver(t, g, Apply, flag, "-delete", ".", "app"); err == nil {
			t.Errorf("apply %s succeeds, although each pass has found a key without a file", flag)
		}
	}
}
