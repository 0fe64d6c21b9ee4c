package api

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"syscall"
	"testing"

	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/erasure"
	"ringkv/hashring/protocol/record"
)

func TestAnInterruptedErasureIsNoError(t *testing.T) {
	var log strings.Builder
	n := &Node{Log: slog.New(slog.NewTextHandler(&log, nil)),
		Erase: func(context.Context, *erasure.Request) (erasure.Report, error) {
			return erasure.Report{}, fmt.Errorf("erase old values in a file: %w", context.Canceled)
		}}
	body := fmt.Sprintf(`{"key":"k","up_to":"%v"}`, record.Version{HLC: 1})
	err := n.erase(httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, erasure.NodePath, strings.NewReader(body)))
	if err == nil || !strings.Contains(httpapi.ProblemOf(err).Detail, "shutting down") || log.Len() > 0 {
		t.Errorf("the response is %v, and the log has %q", err, &log)
	}
}

// A gateway takes an empty report for a node that has no old value.
func TestAFailedErasureGetsNoReport(t *testing.T) {
	valid := fmt.Sprintf(`{"key":"k","up_to":"%v"}`, record.Version{HLC: 1})
	for name, test := range map[string]struct {
		body string
		err  error
		want *httpapi.Outcome
	}{
		"no version":       {`{"key":"k"}`, nil, httpapi.BadRequest},
		"a bad member":     {strings.Replace(valid, "}", `,"keep":1}`, 1), nil, httpapi.BadRequest},
		"ringkv's own key": {strings.Replace(valid, `"k"`, `"`+record.FoldersKey+`"`, 1), nil, httpapi.Forbidden},
		"a clock in doubt": {valid, erasure.ErrClockInDoubt, httpapi.NotReady},
		"a failed disk":    {valid, syscall.EIO, httpapi.Internal},
	} {
		n := &Node{Log: slog.New(slog.DiscardHandler),
			Erase: func(context.Context, *erasure.Request) (erasure.Report, error) { return erasure.Report{}, test.err }}
		err := n.erase(httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, erasure.NodePath, strings.NewReader(test.body)))
		if err == nil || httpapi.ProblemOf(err).Outcome != test.want {
			t.Errorf("%s: the response is %v, want %v", name, err, test.want)
		}
	}
}
