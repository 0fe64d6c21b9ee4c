package simulation

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"time"

	"ringkv/gateway/formats/keyfile"
	"ringkv/hashring/protocol/asof"
)

// A backup is what a successful run of ringkv backup has saved.
type backup struct {
	began  int64 // in the time of the history
	values map[string]string
}

// readBackup asks for a cut and reads its keys, as ringkv backup does.
func (w *world) readBackup(t *target) (map[string]string, error) {
	var cut asof.Cut
	answer := w.request(context.Background(), t, http.MethodGet, "/cut?previous=0", nil)
	if answer == nil || answer.Code != http.StatusOK || json.Unmarshal(answer.Body.Bytes(), &cut) != nil {
		return nil, fmt.Errorf("/cut is answered with %+v", answer)
	}
	path := "/at/" + cut.Time.Format(time.RFC3339) + "/export"
	if !cut.Future.IsZero() {
		path += "?future=" + cut.Future.String()
	}
	return w.export(t, path)
}

// download returns the response to a GET that has succeeded, and hasn't broken off.
func (w *world) download(t *target, path string) (answer *httptest.ResponseRecorder, err error) {
	defer func() {
		if cause := recover(); cause == http.ErrAbortHandler {
			err = fmt.Errorf("%s broke off", path)
		} else if cause != nil {
			panic(cause)
		}
	}()
	answer = w.request(context.Background(), t, http.MethodGet, path, nil)
	if answer == nil {
		return nil, errors.New("the process died")
	}
	if answer.Code != http.StatusOK {
		return nil, fmt.Errorf("%s is answered with %d %s", path, answer.Code, answer.Body)
	}
	return answer, nil
}

// export returns the values of the export at a path.
func (w *world) export(t *target, path string) (map[string]string, error) {
	answer, err := w.download(t, path)
	if err != nil {
		return nil, err
	}
	values := map[string]string{}
	for lines := keyfile.NewTextReader(answer.Body.Bytes()); ; {
		rec, err := lines.Next()
		if errors.Is(err, io.EOF) {
			return values, nil
		}
		if err != nil {
			w.fail("%s is answered with a malformed line: %v", path, err)
			return nil, err
		}
		values[rec.Key] = string(rec.Value)
	}
}

// takeBackups takes one backup after the other until ctx is done. Each may fail.
func (s *slipRun) takeBackups(ctx context.Context) {
	rng := s.w.random("backups")
	for pace := time.Second; sleep(ctx, between(rng, 0, pace)) == nil; pace += pace / 8 {
		if t := s.anyGateway(rng); t != nil {
			_ = s.takeBackup(t) // the trace has the error
		}
	}
}

// takeBackup takes a backup through a gateway, and keeps it for the judge if it succeeds.
func (s *slipRun) takeBackup(t *target) error {
	began := s.w.history.Now()
	values, err := s.w.readBackup(t)
	s.w.trace.note(t.by.m.name, "the backup of %v has %d keys, error: %v", time.Duration(began), len(values), err)
	if err == nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.backups = append(s.backups, backup{began, values})
	}
	return err
}
