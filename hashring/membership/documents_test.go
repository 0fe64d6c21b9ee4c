package membership

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/placement"
)

// watchKey runs Documents on kv in a bubble of its own time, and calls body beside it.
func watchKey(t *testing.T, kv *fakeKV, o Options, body func(w *Documents)) {
	synctest.Test(t, func(t *testing.T) {
		kv.changed = make(chan struct{}) // of this bubble
		o.Replicas, o.Random = 3, func() float64 { return 0.5 }
		if o.Log == nil {
			o.Log = quiet().Log
		}
		w, err := newDocuments(o)
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- follow(ctx, w.follower, kv.ask, w.take, w.confirmed) }()
		synctest.Wait()
		body(w)
		cancel()
		if err := <-done; err != nil {
			t.Errorf("follow = %v, want nil once its context is done", err)
		}
	})
}

func wantDocument(t *testing.T, w *Documents, d *placement.Document) {
	t.Helper()
	time.Sleep(time.Second) // fake: more than the limit on questions makes one wait
	synctest.Wait()
	if got := w.Snapshot(); (got == nil) != (d == nil) || (d != nil && !got.Same(d)) {
		t.Errorf("Snapshot() = %+v, want %+v", got, d)
	}
}

func TestDocumentsFollowsTheKey(t *testing.T) {
	kv := newFakeKV()
	first, second := chain(t, 3, "a b"), chain(t, 3, "a b", "a b c")
	watchKey(t, kv, Options{}, func(w *Documents) {
		wantDocument(t, w, nil)
		woken := w.Subscribe()
		kv.put(t, first)
		wantDocument(t, w, first)
		<-woken
		kv.put(t, second)
		wantDocument(t, w, second)
		<-woken
		time.Sleep(10 * time.Minute)
		wantDocument(t, w, second)
		select {
		case <-woken:
			t.Error("woken though nothing changed")
		default:
		}
	})
}

func TestDocumentsNeverForgets(t *testing.T) {
	kv, log := newFakeKV(), &logBuffer{}
	d := chain(t, 3, "a b", "a b c")
	watchKey(t, kv, Options{Log: log.logger()}, func(w *Documents) {
		kv.put(t, d)
		wantDocument(t, w, d)
		held := w.Snapshot()
		kv.set(func() { kv.index, kv.value = kv.index+1, nil })
		wantDocument(t, w, d)
		time.Sleep(5 * time.Minute)
		if n := strings.Count(log.String(), "gone from Consul"); n != 1 {
			t.Errorf("the loss was logged %d times, want once:\n%s", n, log.String())
		}
		kv.put(t, d)
		wantDocument(t, w, d)
		if w.Snapshot() != held {
			t.Error("the same document came back as another pointer")
		}
	})
}

// Documents that don't follow the one held are named and left alone.
func TestDocumentsRefuses(t *testing.T) {
	held := chain(t, 3, "a b", "a b c", "a b c d")
	after := chain(t, 3, "a b", "a b c", "a b c d", "a b c d")
	for name, tt := range map[string]struct {
		value func() []byte
		want  string
	}{
		"an older one": {func() []byte {
			return encode(t, chain(t, 3, "a b", "x y z"))
		}, "another of generation 1, and generation 2"},
		"another one of its generation": {func() []byte {
			return encode(t, chain(t, 3, "a b", "a b c", "a b c e"))
		}, "another of generation 2, and generation 2"},
		"one with more replicas": {func() []byte {
			other := *after
			other.Replicas = 5
			return encode(t, &other)
		}, "-replicas is 3 here and 5 in the placement"},
		"junk":    {func() []byte { return []byte("hello") }, "malformed"},
		"nothing": {func() []byte { return []byte{} }, "malformed"},
	} {
		t.Run(name, func(t *testing.T) {
			kv, log := newFakeKV(), &logBuffer{}
			watchKey(t, kv, Options{Log: log.logger(), Memory: &memory{}}, func(w *Documents) {
				kv.put(t, held)
				wantDocument(t, w, held)
				kv.set(func() { kv.index, kv.value = kv.index+1, tt.value() })
				wantDocument(t, w, held)
				if err := w.Err(); err == nil || !strings.Contains(err.Error(), tt.want) {
					t.Errorf("Err() = %v, want %q in it", err, tt.want)
				}
				time.Sleep(10 * time.Minute)
				if n := strings.Count(log.String(), "can't use the placement"); n != 1 {
					t.Errorf("it was logged %d times, want once:\n%s", n, log.String())
				}
				kv.put(t, after)
				wantDocument(t, w, after)
				if err := w.Err(); err != nil {
					t.Errorf("Err() = %v once all is well, want nil", err)
				}
			})
		})
	}
}

// Consul lost a generation that only a gateway had seen, so that another of that number was
// written: nobody would ever tell the gateway to give its own up.
func TestWhoRemembersNothingGoesByWhatConsulHolds(t *testing.T) {
	kv := newFakeKV()
	lost, next := chain(t, 3, "a b", "a b c", "a b c d"), chain(t, 3, "a b", "a b c", "a b c e")
	watchKey(t, kv, Options{}, func(w *Documents) {
		kv.put(t, lost)
		wantDocument(t, w, lost)
		kv.put(t, chain(t, 3, "a b", "a b c")) // as Consul was restored: older than what is known
		wantDocument(t, w, lost)
		kv.put(t, next)
		wantDocument(t, w, next)
		if err := w.Err(); err != nil {
			t.Errorf("Err() = %v, want nil", err)
		}
		earlier := chain(t, 3, "a b", "b c")
		kv.put(t, earlier)
		wantDocument(t, w, next)
		time.Sleep(3 * time.Minute) // by now, a node would have written what it remembers
		wantDocument(t, w, earlier)
	})
}

// Consul lost everything, and a new node has begun again while the others were away. It would say
// of each key that there is none.
func TestAGatewayNeverBeginsAgain(t *testing.T) {
	kv := newFakeKV()
	first, again := chain(t, 3, "a b c"), chain(t, 3, "d")
	watchKey(t, kv, Options{}, func(w *Documents) {
		kv.put(t, first)
		wantDocument(t, w, first)
		kv.put(t, again)
		wantDocument(t, w, first)
		time.Sleep(3 * time.Minute) // fake time
		wantDocument(t, w, first)
	})
}

func encode(t testing.TB, d *placement.Document) []byte {
	t.Helper()
	value, err := d.Encode()
	if err != nil {
		t.Fatal(err)
	}
	return value
}

func TestDocumentsAsksAfreshAfterAnError(t *testing.T) {
	kv := newFakeKV()
	d := chain(t, 3, "a b")
	watchKey(t, kv, Options{}, func(w *Documents) {
		if !w.Outage().IsZero() {
			t.Error("an outage before any")
		}
		kv.put(t, d)
		wantDocument(t, w, d)
		contact := w.LastContact()
		kv.set(func() { kv.err = errBroken })
		time.Sleep(2 * time.Minute)
		wantDocument(t, w, d)
		if got := time.Since(w.Outage()); got > backoffCap {
			t.Errorf("last outage %v ago, want it to go on", got)
		}
		if !w.LastContact().Equal(contact) {
			t.Error("a contact was noted in an outage")
		}
		asked := kv.questions()
		if n := len(asked); n < 30 || n > 100 {
			// back-off to half of 5 s, by the random number given
			t.Errorf("%d questions in two minutes of errors, want about 50", n)
		}
		for _, q := range asked[len(asked)-20:] {
			if q.index != 0 {
				t.Fatalf("asked with index %d after an error, want 0", q.index)
			}
		}
		kv.set(func() { kv.err = nil })
		time.Sleep(backoffCap)
		if w.LastContact().Equal(contact) {
			t.Error("no contact though Consul is back")
		}
	})
}

func TestAFailureBeforeTheFirstContactIsNoOutage(t *testing.T) {
	kv := newFakeKV()
	kv.err = errBroken
	watchKey(t, kv, Options{}, func(w *Documents) {
		time.Sleep(time.Minute)
		kv.set(func() { kv.err = nil })
		time.Sleep(time.Minute)
		if got := w.Outage(); !got.IsZero() {
			t.Errorf("Outage() = %v, want none", got)
		}
	})
}

// TestDocumentsMindsTheIndex walks through another life of Consul. The waiting question runs out
// with a lower index, and its body is thrown away. What counts is the answer to a fresh question.
func TestDocumentsMindsTheIndex(t *testing.T) {
	kv := newFakeKV()
	kv.index = 300
	first, second := chain(t, 3, "a b"), chain(t, 3, "a b", "a b c")
	watchKey(t, kv, Options{}, func(w *Documents) {
		kv.put(t, first)
		wantDocument(t, w, first)
		before := len(kv.questions())
		kv.set(func() { kv.index, kv.value = 7, encode(t, second) })
		wantDocument(t, w, first) // the question that waits wasn't woken
		time.Sleep(waitTime)
		wantDocument(t, w, second)
		var indexes []uint64
		for _, q := range kv.questions()[before:] {
			indexes = append(indexes, q.index)
		}
		if !slices.Equal(indexes, []uint64{301, 0, 7}) && !slices.Equal(indexes, []uint64{0, 7}) {
			t.Errorf("asked with indexes %v after the index went back, want 0 and 7", indexes)
		}
	})
}

// TestAnEqualIndexSaysNothing: an agent that has lost its servers answers an empty body with an
// index that isn't higher.
func TestAnEqualIndexSaysNothing(t *testing.T) {
	kv := newFakeKV()
	d := chain(t, 3, "a b")
	watchKey(t, kv, Options{}, func(w *Documents) {
		kv.put(t, d)
		wantDocument(t, w, d)
		kv.set(func() { kv.value = nil })
		time.Sleep(waitTime + time.Second)
		wantDocument(t, w, d)
	})
}

func TestDocumentsReadsAfreshEveryMinute(t *testing.T) {
	kv := newFakeKV()
	kv.index = 300
	d := chain(t, 3, "a b")
	watchKey(t, kv, Options{}, func(w *Documents) {
		kv.put(t, d)
		time.Sleep(10 * time.Minute)
		var fresh []time.Time
		for _, q := range kv.questions() {
			if q.index == 0 {
				fresh = append(fresh, q.at)
			}
			if q.limit < callSlack || q.limit > waitTime+waitTime/16+callSlack {
				t.Errorf("a question had %v until its deadline, want the wait and %v",
					q.limit, callSlack)
			}
		}
		if n := len(fresh); n < 10 || n > 12 {
			t.Errorf("read afresh %d times in ten minutes, want about 10", n)
		}
	})
}

// TestDocumentsIsNotDrivenFasterThanItsLimit changes the key a hundred times a second.
func TestDocumentsIsNotDrivenFasterThanItsLimit(t *testing.T) {
	kv := newFakeKV()
	watchKey(t, kv, Options{}, func(w *Documents) {
		d := chain(t, 3, "a b")
		for range 1000 {
			kv.put(t, d)
			time.Sleep(10 * time.Millisecond)
		}
		if n := len(kv.questions()); n > 10*askRate+askBurst+2 {
			t.Errorf("%d questions in ten seconds, want at most %d a second", n, askRate)
		}
	})
}

func TestDocumentsStartsWithWhatItRemembers(t *testing.T) {
	kv, m := newFakeKV(), &memory{doc: chain(t, 3, "a b", "a b c")}
	watchKey(t, kv, Options{Memory: m}, func(w *Documents) {
		wantDocument(t, w, m.doc)
		kv.put(t, chain(t, 3, "a b"))
		wantDocument(t, w, m.doc)
		newer := chain(t, 3, "a b", "a b c", "a b c d")
		kv.put(t, newer)
		wantDocument(t, w, newer)
		if !m.saved().Same(newer) {
			t.Errorf("remembered generation %d, want %d", m.saved().Generation, newer.Generation)
		}
	})
}

func TestDocumentsRefusesToStartWithOtherReplicas(t *testing.T) {
	w, err := newDocuments(Options{Replicas: 2, Memory: &memory{doc: chain(t, 3, "a b")}})
	if w != nil || err == nil || !strings.Contains(err.Error(),
		"-replicas is 2 here and 3 in the placement") {
		t.Errorf("newDocuments = %v, %v, want an error that names both numbers", w, err)
	}
	if w, err := newDocuments(Options{Replicas: 2,
		Memory: &memory{err: errBroken}}); w != nil || !errors.Is(err, errBroken) {
		t.Errorf("newDocuments = %v, %v, want the error of Load", w, err)
	}
}

// TestADocumentThatCanNotBeSavedIsUsed, and saved once that works again.
func TestADocumentThatCanNotBeSavedIsUsed(t *testing.T) {
	kv, m := newFakeKV(), &memory{}
	d := chain(t, 3, "a b")
	watchKey(t, kv, Options{Memory: m}, func(w *Documents) {
		m.fail(errBroken)
		kv.put(t, d)
		wantDocument(t, w, d)
		m.fail(nil)
		time.Sleep(waitTime + time.Second)
		if !m.saved().Same(d) {
			t.Error("the document was not saved though the disk is well again")
		}
		if m.saves != 2 {
			t.Errorf("Save was called %d times, want 2", m.saves)
		}
	})
}
