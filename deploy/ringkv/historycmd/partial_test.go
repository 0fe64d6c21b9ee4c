//go:build unix

package historycmd

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/deploy/ringkv/internal/keyspace"
	"ringkv/hashring/protocol/record"
)

// A shortLog is a gateway whose history begins at 11:30 UTC, and has the same lines for each name.
type shortLog struct {
	lines     string
	isPartial bool
}

func (l shortLog) RoundTrip(r *http.Request) (*http.Response, error) {
	const start = "2000-01-01T11:30:00Z"
	resp := &http.Response{StatusCode: 200, Header: http.Header{"Ringkv-Since": {start}, "Ringkv-At": {start}}}
	body := l.lines
	switch since := r.URL.Query().Get("since"); {
	case !strings.HasPrefix(r.URL.Path, "/log/"):
		resp.StatusCode, resp.Header, body = 403, http.Header{}, `{"error":"forbidden"}`
	case since == "" && l.isPartial:
		resp.Header.Set("Ringkv-Partial", "true")
	case since != "" && since < versionAt(start):
		resp.StatusCode, resp.Header = 410, http.Header{}
		body = fmt.Sprintf(`{"error":"gone","detail":"too old","since":%q,"partial":%t}`, start, l.isPartial)
	}
	resp.Body = io.NopCloser(strings.NewReader(body))
	return resp, nil
}

func versionAt(text string) string {
	at, _ := time.Parse(time.RFC3339, text) // the tests' times are valid
	return record.At(at).String()
}

func TestCommandsSayIfHistoryIsPartial(t *testing.T) {
	const early, late = "2000-01-01T09:00:00Z", "2000-01-01T11:45:00Z"
	deletion := fmt.Sprintf(`{"key":"k","change":"delete","version":%q}`+"\n", versionAt(late))
	said := clitest.Hints(t)
	for _, tt := range []struct {
		command     cli.Command
		args        []string
		lines, want string
	}{
		{Log, []string{"k"}, deletion, "this log has only the changes since 2000-01-0"},
		{Log, []string{"-json", "k"}, deletion, "this log has only the changes since"},
		{Log, []string{"k"}, "", "no key is known at k, now or since"},
		{Log, nil, "", "no changes are known there since"},
		{Log, []string{"-since", early, "k"}, "", "can be read only from"},
		{Diff, []string{"-since", late, "k"}, "", "no key is known at k, now or since"},
		{Diff, nil, "", "earlier history can't be read at present"},
		{Undo, []string{"-to", early, "k"}, "", "can be read only from"},
		{Undo, []string{"-change", versionAt(early), "k"}, "", "can be read only from"},
	} {
		outputs := map[bool]string{}
		for _, isPartial := range []bool{false, true} {
			out, _, err := clitest.PlayOver(t, shortLog{tt.lines, isPartial}, tt.command, tt.args...)
			outputs[isPartial] = out
			text := fmt.Sprint(said(), err)
			if strings.Contains(text, tt.want) != isPartial || strings.Contains(text, keyspace.PartialAdvice) != isPartial {
				t.Errorf("%s %q says %q, and history is partial: %t", tt.command.Name, tt.args, text, isPartial)
			}
			if no, isNo := errors.AsType[cli.NoError](err); isNo && no.Doubtful != isPartial {
				t.Errorf("%s %q: -exit-if-no applies to %q: %t", tt.command.Name, tt.args, err, !no.Doubtful)
			}
		}
		if outputs[true] != outputs[false] {
			t.Errorf("%s %q prints %q for a partial history, and else %q", tt.command.Name, tt.args, outputs[true], outputs[false])
		}
	}
}
