//go:build linux

package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"ringkv/deploy/subprocess"
	"ringkv/hashring/base/poll"
	"ringkv/integration/harness/aged"
	"ringkv/integration/harness/load"
)

const (
	day        = 24 * time.Hour
	defaultAge = 7 * day
	// freshAge is the least age at which the Vault has had all its keys for ten minutes.
	freshAge = 70 * time.Minute
	// chartHistoryBytes is half of the chart's claim of 20Gi, less 3 % for the file system's own data. The package's
	// default is a little more.
	chartHistoryBytes = (10 << 30) * 97 / 100
)

// An agedStore is a template of package aged.
type agedStore struct {
	Workload     aged.Workload
	End          time.Time
	HistoryBytes int64
	Reach        time.Duration

	dir string
}

func (a *agedStore) ago(d time.Duration) string { return a.End.Add(-d).UTC().Format(time.RFC3339) }

func (s *scale) newAgedStore(name string, w *aged.Workload) *agedStore {
	w.HistoryBytes = chartHistoryBytes
	dir := filepath.Join(cmp.Or(s.agedDir, s.dir), fmt.Sprint(name, "-", w.Age))
	if s.agedDir == "" { // a scenario that fails leaves its directory
		s.cleanups = append(s.cleanups, func() error { return os.RemoveAll(dir) })
	}
	return &agedStore{Workload: *w, End: time.Now().Truncate(time.Second), dir: dir}
}

// build creates the template, unless -aged has it from an earlier run.
func (a *agedStore) build(ctx context.Context) error {
	text, err := os.ReadFile(a.dir + ".json")
	if !errors.Is(err, fs.ErrNotExist) {
		return cmp.Or(err, json.Unmarshal(text, a))
	}
	if err := os.RemoveAll(a.dir); err != nil { // an interrupted run may have left a part
		return err
	}
	stats, err := a.Workload.Build(ctx, a.dir, a.End)
	if err != nil {
		return err
	}
	a.HistoryBytes = stats.PastBytes
	a.Reach = min(a.Workload.Age, a.End.Sub(stats.PastSince))
	text, err = json.Marshal(a)
	if err != nil {
		return err
	}
	return os.WriteFile(a.dir+".json", text, 0o600)
}

// week measures a cluster that has a whole retention period of history.
func (s *scale) week(ctx context.Context) error {
	age := sized(s, cmp.Or(s.age, defaultAge), 2*time.Hour)
	patroni := s.newAgedStore("patroni", aged.Patroni(age))
	old, fresh := s.newAgedStore("vault", aged.Vault(age)), s.newAgedStore("vault", aged.Vault(freshAge))
	group, building := errgroup.WithContext(ctx)
	for _, a := range []*agedStore{patroni, old, fresh} {
		group.Go(func() error { return a.build(building) })
	}
	if err := errors.Join(group.Wait(), os.RemoveAll(patroni.dir)); err != nil { // only its figures are needed
		return err
	}
	s.noteReach("50 Patroni clusters", patroni)
	s.noteReach("a Vault with one login a second", old)
	reference, err := s.deploy(ctx, setup{aged: fresh, sorted: true})
	if err != nil {
		return err
	}
	d, err := s.deploy(ctx, setup{aged: old, sorted: true})
	if err != nil {
		return err
	}
	if err := errors.Join(s.compareAgedReads(ctx, d, reference), reference.stop()); err != nil {
		return err
	}
	return s.replaceDisk(ctx, d)
}

func (s *scale) noteReach(client string, a *agedStore) {
	days := float64(a.Reach) / float64(day)
	s.note(fmt.Sprintf("%s days of %s: history's reach; its size for a day", short(float64(a.Workload.Age)/float64(day)), client),
		fmt.Sprintf("%s days; %s", short(days), size(float64(a.HistoryBytes)/days).text))
}

// compareAgedReads measures the reads whose cost must not depend on a cluster's age.
func (s *scale) compareAgedReads(ctx context.Context, old, fresh *deployment) error {
	const ago = 10 * time.Minute
	keys := len(fresh.aged.Workload.KeysAgo(0))
	token := load.LoginWrites(int(time.Hour/time.Second) + 60)[0] // it was revoked a minute before the end
	for _, read := range []struct {
		what    string
		times   int
		request func(d *deployment) error
	}{
		{fmt.Sprintf("`ringkv backup` of that Vault's %s keys: CPU", number(keys)), 1,
			func(d *deployment) error { return d.backUp(ctx, keys) }},
		{"one key as of ten minutes ago: CPU", 500, func(d *deployment) error {
			got, err := d.get(ctx, "/at/"+d.aged.ago(ago)+"/v1/kv/vault/"+token.Key+"?raw")
			if err == nil && string(got) != string(token.Value) {
				return fmt.Errorf("%s had a wrong value", token.Key)
			}
			return err
		}},
		{"the page's recent changes, of one minute: CPU", 5, func(d *deployment) error {
			got, err := d.get(ctx, "/log/?changed&since="+d.aged.ago(time.Minute))
			// A login has one line for its lease. A revocation has two, with the value before it.
			return cmp.Or(err, expect(strings.Count(string(got), "vault/sys/expire/"), 60*3))
		}},
	} {
		both := []*deployment{old, fresh}
		for _, d := range both { // the first read indexes the newest segment
			if err := subprocess.Await(ctx, read.what, func(context.Context) error { return read.request(d) }); err != nil {
				return err
			}
		}
		rounds, err := inTurns(both, sized(s, 3, 1), func(d *deployment) (figures, error) {
			cpu, err := d.servers().CPUOf(ctx, read.times, func() error { return read.request(d) })
			return figures{p50: cpu}, err
		})
		if err != nil {
			return err
		}
		s.compare(read.what, medianTime(rounds[0]), "fresh", medianTime(rounds[1]))
	}
	return nil
}

// replaceDisk restarts the first node with an empty directory, and waits until it has backfilled all history.
func (s *scale) replaceDisk(ctx context.Context, d *deployment) error {
	if err := errors.Join(d.nodes[0].Kill(), os.RemoveAll(d.dataDir(0))); err != nil {
		return err
	}
	others, began := d.nodes[1:].CPU(), time.Now()
	replacement, err := subprocess.Start(d.nodes[0].Command)
	if err != nil {
		return err
	}
	d.nodes[0] = replacement
	oldest := (d.aged.Reach * 9 / 10).Truncate(time.Second) // the very oldest may expire meanwhile
	bytes, err := d.awaitBackfill(ctx, d.aged.End.Add(-oldest))
	if err != nil {
		return err
	}
	s.note("a replaced disk, until it has all history: time; CPU of its node; of the other two",
		duration(time.Since(began)).text+"; "+duration(d.nodes[:1].CPU()).text+"; "+duration(d.nodes[1:].CPU()-others).text)
	s.compare("its history, before it has indexes", size(bytes), "the old disk", size(float64(d.aged.HistoryBytes)))
	s.note("peak memory of its node", size(d.nodes[:1].Peak()).text)

	if err := d.nodes[2].Kill(); err != nil { // a quorum now needs the new disk
		return err
	}
	d.nodes = d.nodes[:2]
	want, began := d.aged.Workload.KeysAgo(oldest)[aged.ConfigKey(1)], time.Now()
	err = subprocess.Await(ctx, "the new disk serves old values", func(ctx context.Context) error {
		got, err := d.get(ctx, "/at/"+d.aged.ago(oldest)+"/v1/kv/"+aged.ConfigKey(1)+"?raw")
		if err == nil && string(got) != want {
			return fmt.Errorf("the value was %q, want %q", got, want)
		}
		return err
	}, d.servers()...)
	if err != nil {
		return err
	}
	s.note("then another node dies: time until an old value is read", duration(time.Since(began)).text)
	return nil
}

// awaitBackfill waits until the first node has its history since a time, and returns the size of that history.
func (d *deployment) awaitBackfill(ctx context.Context, since time.Time) (bytes float64, err error) {
	for ctx.Err() == nil {
		var status struct {
			Since   time.Time `json:"history_since"`
			Copying bool      `json:"history_copying"`
			Bytes   float64   `json:"history_bytes"`
			Keys    int       `json:"keys"`
		}
		err := subprocess.Await(ctx, "the replaced node answers", func(ctx context.Context) error {
			return subprocess.Ask(ctx, "GET", "http://"+d.addrs[0]+"/status", "", &status)
		}, d.servers()...)
		reachesBack := !status.Since.IsZero() && status.Since.Before(since)
		isComplete := status.Keys > 0 && !status.Copying && reachesBack
		if err != nil || isComplete {
			return status.Bytes, err
		}
		poll.Pause(ctx, time.Second)
	}
	return 0, fmt.Errorf("wait for the backfill: %w", ctx.Err())
}
