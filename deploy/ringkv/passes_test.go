package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"ringkv/gateway/keyfile"
	"ringkv/gateway/record"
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
