package highwater

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
)

// A fixture is node n1 on disk a, and a Consul that holds its mark. mu guards all of it.
type fixture struct {
	mu      sync.Mutex
	version uint64 // of the store
	doc     *placement.Document
	left    chan struct{}
	log     strings.Builder

	value             []byte
	index             uint64
	reads, writes     int
	readErr, writeErr error
	losesResponses    bool
}

func (f *fixture) set(change func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change()
}

func (f *fixture) Get(context.Context, string) (value []byte, index uint64, err error) {
	f.set(func() { f.reads, value, index, err = f.reads+1, f.value, f.index, f.readErr })
	return value, index, err
}

func (f *fixture) Replace(_ context.Context, _ string, value []byte, modified uint64) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.writeErr == nil && modified == f.index {
		f.value, f.index, f.writes = value, f.index+1, f.writes+1
	}
	if f.losesResponses {
		return errAway
	}
	return f.writeErr
}

var errAway = errors.New("no answer")

func placed(nodes int, disk string) *placement.Document {
	doc := &placement.Document{}
	for i := range nodes {
		doc.Nodes = append(doc.Nodes, placement.Node{ID: fmt.Sprint("n", i+1), Disk: disk})
	}
	return doc
}

// withFixture runs body in fake time, with a store at version 5 and no mark.
func withFixture(t *testing.T, body func(t *testing.T, f *fixture)) {
	synctest.Test(t, func(t *testing.T) { body(t, &fixture{version: 5, doc: placed(3, "a"), left: make(chan struct{})}) })
}

func (f *fixture) keeper(disk string) *Keeper {
	return New(Options{ID: "n1", Disk: disk, Marks: f, HasData: true, Left: f.left,
		MaxVersion: func() (v record.Version) { f.set(func() { v.HLC = f.version }); return v },
		Placement:  func() (doc *placement.Document) { f.set(func() { doc = f.doc }); return doc },
		Log:        slog.New(slog.NewTextHandler(&f.log, nil)), Random: func() float64 { return 0 }})
}

// run starts a process, lets during happen, and stops the process. It returns the first error.
func (f *fixture) run(disk string, during func()) error {
	k := f.keeper(disk)
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	if err := k.Check(ctx); err != nil {
		return err
	}
	ended := make(chan error)
	go func() { ended <- k.Run(ctx) }()
	during()
	stop()
	return <-ended
}

// mustRun is run for a store that isn't outdated.
func (f *fixture) mustRun(t *testing.T, disk string, during func()) {
	t.Helper()
	if err := f.run(disk, during); err != nil {
		t.Fatalf("disk %s is refused: %v", disk, err)
	}
}

func pass(d time.Duration) func() { return func() { time.Sleep(d); synctest.Wait() } }

func (f *fixture) expectMark(t *testing.T, want mark) {
	t.Helper()
	if got, _, _ := load(t.Context(), f, "n1"); !maps.Equal(got.Disks, want) || (want == nil && f.value != nil) {
		t.Errorf("the mark is %s, want %v", f.value, want)
	}
}

// Later releases must read what this one has written.
func TestTheStoredForm(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.value, f.index = []byte("what an operator has put there"), 7
		f.mustRun(t, "a", pass(0))
		if want := `{"disks":{"a":"0000000000000005-0000000000000000"}}`; string(f.value) != want {
			t.Errorf("the mark is %s, want %s", f.value, want)
		}
	})
}

func TestLoadOnConsul(t *testing.T) {
	for nodes, seconds := range map[int]int{3: 10, 100: 10, 1000: 100} {
		interval := time.Duration(seconds) * time.Second
		withFixture(t, func(t *testing.T, f *fixture) {
			f.doc = placed(nodes, "a")
			f.mustRun(t, "a", pass(20*interval))
			if f.reads != 22 || f.writes != 1 { // with those at the start and the stop
				t.Errorf("one of %d idle nodes has made %d reads and %d writes in 20 times %v, want 22 and 1",
					nodes, f.reads, f.writes, interval)
			}
		})
	}
}

func TestAProcessThatDoesNotServeWritesNothing(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.doc = nil
		f.mustRun(t, "a", pass(time.Minute))
		f.expectMark(t, nil)
	})
}

func TestALostResponseRaisesNoAlarm(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.losesResponses = true
		f.mustRun(t, "a", func() { f.set(func() { f.version = 9 }); pass(time.Minute)() })
		f.expectMark(t, mark{"a": {HLC: 9}})
	})
}

func TestNewWritesHideNoRollback(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.mustRun(t, "a", pass(0))
		f.version, f.readErr = 4, errAway
		began := time.Now()
		err := f.run("a", func() {
			if waited := time.Since(began); waited != 10*time.Second {
				t.Errorf("the start has waited %v for Consul, want 10 s", waited)
			}
			f.set(func() { f.version, f.readErr = 9, nil })
			pass(time.Second)()
		})
		if !isOutdated(err) {
			t.Errorf("the process ends with %v, want an OutdatedError", err)
		}
		f.expectMark(t, mark{"a": {HLC: 5}})
	})
}

func TestAnEarlierDiskKeepsItsMarkWhileThePlacementKnowsIt(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.mustRun(t, "a", pass(0))
		f.version, f.doc = 2, placed(3, "b")
		f.doc.Log = []placement.Entry{{Nodes: placed(3, "a").Nodes}}
		f.mustRun(t, "b", pass(0))
		if err := f.run("a", pass(0)); !isOutdated(err) {
			t.Errorf("a snapshot of the earlier disk ends with %v, want an OutdatedError", err)
		}
		f.doc.Log = nil
		f.mustRun(t, "b", pass(0))
		f.expectMark(t, mark{"b": {HLC: 2}})
		f.keeper("x").Forget(t.Context(), []string{"n1/a"})
		f.expectMark(t, mark{"b": {HLC: 2}})
	})
}

func TestARemovedNodeThatReturnsLeavesNoMark(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.mustRun(t, "a", pass(0))
		f.doc.Lost = []string{"n1/a"}
		f.mustRun(t, "a", pass(time.Minute))
		f.expectMark(t, nil)
	})
}
