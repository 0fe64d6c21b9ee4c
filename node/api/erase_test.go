package api

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"ringkv/gateway/erasure"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/record"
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
