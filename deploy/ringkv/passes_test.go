package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"ringkv/gateway/formats/keyfile"
	"ringkv/hashring/protocol/record"
)

// A racedGateway is a stepper whose exports differ. The last one repeats, but app/busy gets a new version each time.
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
		rec := record.Record{Key: "app/" + name, Value: []byte("1"), Version: ago(5)}
		if name == "busy" {
			rec.Version = ago(50 - g.asked)
		} else if name == "lease" {
			rec.Expires = 1 << 32
		} else if len(name) == 2 { // created by the transaction with that digit
			rec.Version = ago(int(name[1]))
		}
		_, _ = w.Write(keyfile.AppendLine(nil, rec))
	}
	g.asked++
	return w.Result(), nil
}

func TestApplyPlansFromOneMoment(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := os.WriteFile("m", []byte("2"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		flags   string
		exports []string
		says    string
	}{
		{"-delete", []string{"m z", "a m z"}, "3 of 3 keys changed"}, // a transaction has created a and z
		{"-delete", []string{"m", "m z1", "m z2", "m z3", "m z4", "a4 m z4 z5"}, "3 of 3 keys changed"},
		{"-delete", []string{"m", "m z1", "m z2", "m z3", "z3", "a4 z3"}, "somebody keeps changing"}, // 4 has deleted m
		{"", []string{"busy m"}, "1 of 1 key changed"},
		{"-delete", []string{"busy m"}, "nothing was changed: somebody keeps changing"},
		{"-delete -dry-run", []string{"busy m"}, "app/busy\tdelete"},
	} {
		g := &racedGateway{stepper: stepper{commits: []string{"200"}}, exports: tt.exports}
		out, _, err := playOver(t, g, applyCommand, strings.Fields(tt.flags+" -yes . app")...)
		if !strings.Contains(fmt.Sprint(out, err), tt.says) {
			t.Errorf("%+v:\n%s%v", tt, out, err)
		}
	}
}

func TestAPlanSaysThatAKeyLosesItsTTL(t *testing.T) {
	for name, want := range map[string]bool{"lease": true, "m": false} {
		t.Chdir(t.TempDir())
		if err := os.WriteFile(name, []byte("2"), 0o600); err != nil {
			t.Fatal(err)
		}
		said, g := hints(t), &racedGateway{stepper: stepper{commits: []string{"200"}}, exports: []string{name}}
		_, _, err := playOver(t, g, applyCommand, "-yes", ".", "app")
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
		g := &racedGateway{exports: []string{"m z1", "m z2", "m z3", "m z4", "m z5", "m z6"}}
		if _, _, err := playOver(t, g, applyCommand, flag, "-delete", ".", "app"); err == nil {
			t.Errorf("apply %s succeeds, although each pass has found a key without a file", flag)
		}
	}
}
