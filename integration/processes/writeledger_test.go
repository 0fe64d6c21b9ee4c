//go:build integration && linux

package processes

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"ringkv/hashring/base/poll"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/load"
)

// A writeLedger records each write that a cluster has acknowledged. It is the judge of that cluster's current keys, its
// point-in-time reads and its log. Only the test's goroutine may use it.
type writeLedger struct {
	c         *Cluster
	began     time.Time
	current   load.KeySet
	changes   map[string][]keyLine // by key, oldest first
	snapshots []ledgerSnapshot
}

// A ledgerSnapshot has all keys as they were at a time when no write was in flight.
type ledgerSnapshot struct {
	name string
	at   time.Time
	keys load.KeySet
}

// newWriteLedger returns the ledger of a cluster without keys.
func newWriteLedger(c *Cluster) *writeLedger {
	return &writeLedger{c: c, began: time.Now(), current: load.KeySet{}, changes: map[string][]keyLine{}}
}

func (l *writeLedger) recordPuts(keys load.KeySet) {
	for key, value := range keys {
		l.current[key] = value
		l.changes[key] = append(l.changes[key], keyLine{Key: key, Value: value, Change: "put"})
	}
}

func (l *writeLedger) recordDeletes(keys load.KeySet) {
	for key := range keys {
		delete(l.current, key)
		l.changes[key] = append(l.changes[key], keyLine{Key: key, Change: "delete"})
	}
}

// snapshot remembers the current keys, and returns their time in the form that /at/ and `undo -to` take.
func (l *writeLedger) snapshot(name string) (at string) {
	now := time.Now()
	l.snapshots = append(l.snapshots, ledgerSnapshot{name, now, maps.Clone(l.current)})
	return pointInTime(now)
}

func pointInTime(at time.Time) string { return at.UTC().Format(time.RFC3339Nano) }

// put stores keys by plain PUTs, and records them.
func (l *writeLedger) put(t *testing.T, keys load.KeySet) {
	t.Helper()
	var writers errgroup.Group
	writers.SetLimit(8)
	gateway, deadline := l.c.Address(t, "g1"), time.Now().Add(patience)
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		writers.Go(func() error {
			for {
				r := l.c.client.Put(t.Context(), gateway, key, keys[key])
				if r.Status == http.StatusOK {
					return nil
				}
				if time.Now().After(deadline) {
					return fmt.Errorf("PUT %s = %.300v", key, r)
				}
				poll.Pause(t.Context(), 100*time.Millisecond)
			}
		})
	}
	if err := writers.Wait(); err != nil {
		t.Fatal(err)
	}
	l.recordPuts(keys)
}

// errHistoryGone is the response 410, which no retry changes.
var errHistoryGone = errors.New("410 Gone")

// download repeats a GET at g1 until it gets a whole response, or errHistoryGone. Unlike a load.Client, it limits neither
// the size nor the duration of the response.
func (c *Cluster) download(t *testing.T, path string) (body string, gone error) {
	t.Helper()
	load.Eventually(t, patience, "GET "+path, func() error {
		request, err := http.NewRequestWithContext(t.Context(), "GET", "http://"+c.Address(t, "g1")+path, nil)
		if err != nil {
			return err
		}
		if c.token != "" {
			request.Header.Set("X-Consul-Token", c.token)
		}
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		text, err := io.ReadAll(response.Body)
		switch {
		case err != nil:
			return err
		case response.StatusCode == http.StatusOK:
			body = string(text)
		case response.StatusCode == http.StatusGone:
			var problem struct{ Detail string }
			if err := json.Unmarshal(text, &problem); err != nil {
				return err
			}
			gone = fmt.Errorf("%w: %s", errHistoryGone, problem.Detail)
		default:
			return fmt.Errorf("%s: %s", response.Status, text)
		}
		return nil
	})
	return body, gone
}

// exportedKeys returns the keys of an export, without ringkv's own.
func (c *Cluster) exportedKeys(t *testing.T, path string) (load.KeySet, error) {
	t.Helper()
	text, gone := c.download(t, path)
	keys := lastValues(t, text, "")
	maps.DeleteFunc(keys, func(key, _ string) bool { return record.Reserved(key) })
	return keys, gone
}

// expectCurrentKeys compares the cluster's keys with the ledger, and returns the former.
func (l *writeLedger) expectCurrentKeys(t *testing.T, when string) load.KeySet {
	t.Helper()
	got, err := l.c.exportedKeys(t, "/export")
	if err = errors.Join(err, l.current.Differences(got)); err != nil {
		t.Errorf("%s, the current keys: %.300v", when, err)
	}
	return got
}

// compareHistory returns an error for each snapshot that a point-in-time read doesn't return, and one if the log differs.
func (l *writeLedger) compareHistory(t *testing.T) (errs []error) {
	t.Helper()
	for _, s := range l.snapshots {
		got, err := l.c.exportedKeys(t, "/at/"+pointInTime(s.at)+"/export")
		if err == nil {
			err = s.keys.Differences(got)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("the keys %s: %w", s.name, err))
		}
	}
	if err := l.compareLog(t); err != nil {
		errs = append(errs, fmt.Errorf("the log: %w", err))
	}
	return errs
}

func (l *writeLedger) compareLog(t *testing.T) error {
	t.Helper()
	text, gone := l.c.download(t, "/log/?values=1000000&since="+pointInTime(l.began))
	if gone != nil {
		return gone
	}
	got := map[string][]keyLine{}
	for _, line := range parseKeyLines(t, text) {
		if !record.Reserved(line.Key) {
			got[line.Key] = append(got[line.Key], line)
		}
	}
	for key, want := range l.changes {
		if !slices.Equal(slices.Compact(got[key]), want) { // a retried write may appear twice
			return fmt.Errorf("%s has the changes %.30v, want %.30v", key, got[key], want)
		}
	}
	if len(got) != len(l.changes) {
		return fmt.Errorf("it has %d keys, want %d", len(got), len(l.changes))
	}
	return nil
}

// expectHistory wants all snapshots and the whole log.
func (l *writeLedger) expectHistory(t *testing.T, when string) {
	t.Helper()
	for _, err := range l.compareHistory(t) {
		t.Errorf("%s, %.400v", when, err)
	}
}

// expectNoWrongHistory is expectHistory for a cluster that may have evicted history. It must then respond with 410.
func (l *writeLedger) expectNoWrongHistory(t *testing.T, when string) {
	t.Helper()
	for _, err := range l.compareHistory(t) {
		if errors.Is(err, errHistoryGone) {
			t.Logf("%s, %.400v", when, err)
		} else {
			t.Errorf("%s, %.400v", when, err)
		}
	}
}
