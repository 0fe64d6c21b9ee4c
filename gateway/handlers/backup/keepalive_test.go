package backup

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/kv"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/record"
)

// A lateStore takes 25 seconds for a list, and then fails with err, if that is set.
type lateStore struct {
	kv.Store
	err error
}

func (s lateStore) List(ctx context.Context, prefix, after string, limit int, opt coordinator.ReadOptions) (
	coordinator.Page, error,
) {
	time.Sleep(25 * time.Second)
	if s.err != nil {
		return coordinator.Page{}, s.err
	}
	return s.Store.List(ctx, prefix, after, limit, opt)
}

func TestASilentExportSendsEmptyLinesOnRequest(t *testing.T) {
	for _, tt := range []struct {
		path, keepAlive string
		err             error
		start           string
		isAborted       bool
	}{
		{"/export", "", nil, `{"key":"a"`, false},
		{"/export", "true", nil, "\n\n" + `{"key":"a"`, false},
		{"/du", "true", nil, "\n\n ", false},
		{"/export", "true", errHidden, "\n\n" + `{"success":false,"error":"forbidden","status":403,"detail":"this token`, true},
		{"/export", "true", httpapi.Overloaded.WithDetail("busy"), "\n\nEND", true},
	} {
		synctest.Test(t, func(t *testing.T) {
			h := newRouter(t, lateStore{newStore(t, record.Record{Key: "a", Value: []byte("v")}), tt.err})
			w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, tt.path, nil)
			r.Header.Set(keepAliveHeader, tt.keepAlive)
			defer func() {
				isAborted := recover() == http.ErrAbortHandler
				if got := w.Body.String() + "END"; !strings.HasPrefix(got, tt.start) || isAborted != tt.isAborted {
					t.Errorf("%+v: the response is %q, and aborted is %t", tt, got, isAborted)
				}
			}()
			h.ServeHTTP(w, r)
		})
	}
}

func TestAnEmptyLineSplitsNoOtherLine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/export", nil)
		r.Header.Set(keepAliveHeader, "true")
		err := keptAlive(func(w http.ResponseWriter, _ *http.Request) error {
			startKeepAlive(w)
			_, _ = io.WriteString(w, "one\ntw")
			time.Sleep(keepAliveInterval + time.Second)
			_, err := io.WriteString(w, "o\n")
			return err
		})(w, r)
		if want := "one\n\ntwo\n"; err != nil || w.Body.String() != want {
			t.Errorf("the response is %q, %v, want %q", w.Body, err, want)
		}
	})
}
