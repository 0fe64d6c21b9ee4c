package inprocess_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/gateway/client"
	"ringkv/hashring"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

const (
	leaderKey = "jobs/leader"
	leaderTTL = 15 * time.Second
)

// A candidate is one call of Lead, whose function waits for the end of its context.
type candidate struct {
	elected chan *client.Leader
	deposed chan time.Time
	ended   chan error
	resign  context.CancelFunc
}

func campaign(t *testing.T, kv *client.Client, name string) *candidate {
	ctx, resign := context.WithCancel(t.Context())
	c := &candidate{make(chan *client.Leader, 1), make(chan time.Time, 1), make(chan error, 1), resign}
	go func() {
		c.ended <- kv.Lead(ctx, leaderKey, name, leaderTTL, func(ctx context.Context, l *client.Leader) error {
			c.elected <- l
			<-ctx.Done()
			c.deposed <- time.Now()
			return nil
		})
	}()
	return c
}

func (c *candidate) awaitTerm(t *testing.T, limit time.Duration) *client.Leader {
	t.Helper()
	select {
	case l := <-c.elected:
		return l
	case err := <-c.ended:
		t.Fatalf("Lead = %v", err)
	case <-time.After(limit):
		t.Fatalf("the candidate isn't the leader after %v", limit)
	}
	return nil
}

func TestALeaderStaysUntilItResigns(t *testing.T) {
	withGateways(t, func(t *testing.T, c *inprocess.Cluster, kv *client.Client) {
		mustPut(t, kv, leaderKey+"/state", "a folder of the key's name is no mistake")
		a := campaign(t, kv, "same name")
		first := a.awaitTerm(t, 100*time.Millisecond)
		b := campaign(t, clientOfBoth(t, c), "same name")
		for name, fault := range map[string]func() (heal func()){
			"a restart of g1": func() func() { c.Stop(t, "g1"); return func() { c.Start(t, "g1") } },
			"a hang of g1":    func() func() { return c.Isolate(t, "g1") },
			"a hang of g2":    func() func() { return c.Isolate(t, "g2") },
			"a hang of n1":    func() func() { return c.Isolate(t, "n1") },
			"Consul's outage": func() func() { return c.Isolate(t, "consul") },
		} {
			heal := fault()
			time.Sleep(2 * leaderTTL)
			if _, err := first.Apply(t.Context(), client.Change{Key: name}); err != nil || len(a.deposed)+len(b.elected) > 0 {
				t.Fatalf("%s ends the term: %v", name, err)
			}
			heal()
			c.WaitWhole(t)
		}
		if name, version, err := kv.Get(t.Context(), leaderKey); string(name) != "same name" || version != first.Term {
			t.Errorf("the key has %q at %s, %v; want the name at %s", name, version, err, first.Term)
		}
		if _, err := first.Apply(t.Context(), client.Change{Key: "a hang of g1"}); !errors.Is(err, client.ErrConflict) {
			t.Errorf("a leader's conflict is %v", err)
		}
		defer c.Isolate(t, "consul")()
		a.resign()
		if second := b.awaitTerm(t, time.Second); second.Term <= first.Term {
			t.Errorf("term %s follows %s", second.Term, first.Term)
		}
		if err := <-a.ended; err != nil {
			t.Errorf("Lead = %v, want the result of its function", err)
		}
	})
}

func TestASilentLeaderIsReplacedWithinItsTTLAndFenced(t *testing.T) {
	withGateways(t, func(t *testing.T, c *inprocess.Cluster, kv *client.Client) {
		for round := range 10 { // the worst case depends on where in a second the last renewal falls
			time.Sleep(time.Second / 10)
			paused, thaw := clientOfBoth(t, c), make(chan struct{})
			var writes atomic.Int32
			var lastRenewal atomic.Pointer[time.Time]
			intercept(paused, func(r *http.Request, next http.RoundTripper) (*http.Response, error) {
				if r.Method == "POST" && writes.Add(1) <= 3 {
					lastRenewal.Store(new(time.Now()))
				} else if r.Method == "POST" {
					select {
					case <-thaw:
					case <-r.Context().Done():
					}
				}
				return next.RoundTrip(r)
			})
			a := campaign(t, paused, "a")
			first := a.awaitTerm(t, time.Second)
			b := campaign(t, kv, "b")
			for writes.Load() < 3 {
				time.Sleep(100 * time.Millisecond)
			}
			late := make(chan error)
			go func() { _, err := first.Apply(t.Context(), client.Change{Key: "late"}); late <- err }()

			second := b.awaitTerm(t, 2*leaderTTL)
			if took := time.Since(*lastRenewal.Load()); took > leaderTTL+100*time.Millisecond || len(a.deposed) == 0 {
				t.Fatalf("round %d: b leads %v after a's last renewal; a knows: %v", round, took, len(a.deposed) > 0)
			}
			close(thaw)
			if err := <-late; !errors.Is(err, client.ErrNotLeader) {
				t.Errorf("the write of the former leader returns %v", err)
			}
			if err := <-a.ended; !errors.Is(err, client.ErrNotLeader) {
				t.Errorf("Lead = %v", err)
			}
			if _, err := second.Apply(t.Context(), client.Change{Key: "late", Check: true}); err != nil {
				t.Errorf("the former leader has written, or has ended the next term: %v", err)
			}
			b.resign()
			<-b.ended
		}
	})
}

func TestDeletingItsKeyEndsATerm(t *testing.T) {
	withGateways(t, func(t *testing.T, _ *inprocess.Cluster, kv *client.Client) {
		for _, writes := range []bool{true, false} {
			a := campaign(t, kv, "a")
			l := a.awaitTerm(t, time.Second)
			if err := kv.Delete(t.Context(), leaderKey); err != nil {
				t.Fatal(err)
			}
			limit := leaderTTL / 3
			if writes {
				limit = 10 * time.Millisecond
				if _, err := l.Apply(t.Context()); !errors.Is(err, client.ErrNotLeader) {
					t.Errorf("Apply = %v", err)
				}
			}
			within(t, limit, "the end of the term", func() error { <-a.deposed; return nil })
			if err := <-a.ended; !errors.Is(err, client.ErrNotLeader) {
				t.Errorf("Lead = %v", err)
			}
		}
	})
}

func TestACandidateRecognizesItsOwnKeyAfterALostResponse(t *testing.T) {
	withGateways(t, func(t *testing.T, _ *inprocess.Cluster, kv *client.Client) {
		var isLost atomic.Bool
		intercept(kv, func(r *http.Request, next http.RoundTripper) (*http.Response, error) {
			resp, err := next.RoundTrip(r)
			if err == nil && r.Method == "POST" && isLost.CompareAndSwap(false, true) {
				resp.Body.Close()
				return nil, io.ErrUnexpectedEOF
			}
			return resp, err
		})
		if _, err := campaign(t, kv, "a").awaitTerm(t, time.Second).Apply(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

// When all instances of a service stop, one is often elected just as its own signal arrives.
func TestACandidateThatStopsAtItsElectionLeavesNoKey(t *testing.T) {
	withGateways(t, func(t *testing.T, c *inprocess.Cluster, direct *client.Client) {
		for _, delay := range []time.Duration{time.Second, time.Hour} {
			kv := clientOfBoth(t, c)
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			intercept(kv, func(r *http.Request, next http.RoundTripper) (*http.Response, error) {
				resp, err := next.RoundTrip(r)
				if err != nil || r.Method != "POST" || ctx.Err() != nil {
					return resp, err
				}
				stop()
				select {
				case <-time.After(delay):
					return resp, nil
				case <-r.Context().Done():
					resp.Body.Close()
					return nil, r.Context().Err()
				}
			})
			within(t, 5*time.Second, "the end of Lead", func() error {
				err := kv.Lead(ctx, leaderKey, "a", time.Hour, func(context.Context, *client.Leader) error {
					return errors.New("a term has begun after the end of its context")
				})
				if !errors.Is(err, context.Canceled) {
					t.Errorf("Lead = %v", err)
				}
				return nil
			})
			if _, _, err := direct.Get(t.Context(), leaderKey); delay == time.Second && !errors.Is(err, client.ErrNotFound) {
				t.Fatalf("the key blocks the election; Get = %v", err)
			}
		}
	})
}

// A rollout can hide a key from the reads of a machine, but not from its writes.
func TestACandidateThatDoesNotSeeTheLeaderPauses(t *testing.T) {
	withGateways(t, func(t *testing.T, c *inprocess.Cluster, kv *client.Client) {
		campaign(t, kv, "a").awaitTerm(t, time.Second)
		blind, writes := clientOfBoth(t, c), 0
		ctx, stop := context.WithTimeout(t.Context(), time.Second)
		defer stop()
		intercept(blind, func(r *http.Request, next http.RoundTripper) (*http.Response, error) {
			if r.Method == "POST" {
				writes++
				if writes > 21 {
					stop()
				}
			}
			r = r.Clone(r.Context())
			r.URL.Path = strings.Replace(r.URL.Path, "/watch/"+leaderKey, "/watch/missing", 1)
			return next.RoundTrip(r)
		})
		if err := blind.Lead(ctx, leaderKey, "b", leaderTTL, nil); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Lead = %v after %d writes, want about ten in a second", err, writes)
		}
	})
}

func TestALeaderKeepsItsTermWhileItShutsDown(t *testing.T) {
	withGateways(t, func(t *testing.T, _ *inprocess.Cluster, kv *client.Client) {
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		if err := kv.Lead(ctx, leaderKey, "a", leaderTTL, func(_ context.Context, l *client.Leader) error {
			stop()
			time.Sleep(2 * leaderTTL)
			_, err := l.Apply(t.Context(), client.Change{Key: "farewell"})
			return err
		}); err != nil {
			t.Error(err)
		}
	})
}

func TestLeadRejectsWhatCannotBeAnElection(t *testing.T) {
	withGateways(t, func(t *testing.T, _ *inprocess.Cluster, kv *client.Client) {
		mustPut(t, kv, "config", "precious")
		for _, tt := range []struct {
			key  string
			ttl  time.Duration
			want string
		}{{"config", leaderTTL, "no election has written"}, {"jobs/", leaderTTL, "is a folder"}, {"k", 0, "at least 10s"}} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			err := kv.Lead(ctx, tt.key, "a", tt.ttl, func(context.Context, *client.Leader) error { return nil })
			if err == nil || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("Lead(%q, %v) = %v, want %q", tt.key, tt.ttl, err, tt.want)
			}
		}
	})
}

// Lines enter history only when their segment is compacted, so the segments are small.
func TestAnIdleLeaderAddsLittleHistory(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	idle, segmentBytes, limit := 15*time.Minute, 32<<10, int64(50_000)
	if tier.IncludesVerify() && hashring.Slots < 4096 { // a day takes five minutes on the small ring
		idle, segmentBytes, limit = 24*time.Hour, 1<<20, 1_000_000
	}
	inprocess.Test(t, inprocess.Options{Static: true}, func(t *testing.T, c *inprocess.Cluster) {
		nodes := []string{"n1", "n2", "n3"}
		for _, node := range nodes {
			c.Restart(t, node, fmt.Sprint("RINGKV_FAULT_SEGMENT_BYTES=", segmentBytes))
		}
		c.WaitWhole(t)
		kv := clientOf(t, c, c.Address(t, "g1"))
		l := campaign(t, kv, "a").awaitTerm(t, time.Second)
		time.Sleep(time.Minute)
		since := fmt.Sprint(time.Now().Unix())
		time.Sleep(idle / 2)
		middle := fmt.Sprint(time.Now().Unix())
		mustPut(t, kv, "jobs/other", "v")
		time.Sleep(idle / 2)

		var history, segments int64
		for _, node := range nodes {
			if err := filepath.WalkDir(c.NodeData(node), func(_ string, file fs.DirEntry, err error) error {
				if err != nil {
					return err
				}
				info, err := file.Info()
				if err == nil && strings.HasPrefix(file.Name(), "past-") {
					history += info.Size()
				} else if err == nil && strings.HasPrefix(file.Name(), "segment-") {
					segments += info.Size()
				}
				return err
			}); err != nil {
				t.Fatal(err)
			}
		}
		t.Logf("after %v, the three nodes have %d bytes of history, and %d of segments", idle, history, segments)
		if history == 0 || history > limit {
			t.Errorf("want a compaction, and at most %d bytes of history", limit)
		}
		if log := readLog(t, kv, "jobs/", nil); len(log) != 2 || log[0].Version != l.Term {
			t.Errorf("the log is %+v, want the election and the other key", log)
		}
		recent := url.Values{"since": {since}, "changed": {""}} // as on the web page
		if log := readLog(t, kv, "jobs/", recent); len(log) != 1 || log[0].Key != "jobs/other" {
			t.Errorf("the recent changes are %+v, want only the other key", log)
		}
		past := clientOf(t, c, kv.Address+"/at/"+middle)
		if name, version, err := past.Get(t.Context(), leaderKey); string(name) != "a" || version != l.Term {
			t.Errorf("the past leader is %q in term %s, %v", name, version, err)
		}
	})
}

// locks.md says so.
func TestConsulsLockOutlastsARestartOfItsGatewayWithMonitorRetries(t *testing.T) {
	tier.CI(t)
	inprocess.Test(t, inprocess.Options{}, func(t *testing.T, c *inprocess.Cluster) {
		for _, retries := range []int{0, 5} {
			lock, err := c.ConsulClient(t, c.Address(t, "g1")).LockOpts(&api.LockOptions{Key: fmt.Sprint("lock", retries),
				MonitorRetries: retries})
			if err != nil {
				t.Fatal(err)
			}
			lost, err := lock.Lock(nil)
			if err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Second)
			c.Stop(t, "g1")
			time.Sleep(5 * time.Second)
			c.Start(t, "g1")
			isLost := true
			select {
			case <-lost:
			case <-time.After(time.Minute):
				isLost = false
			}
			if err := lock.Unlock(); isLost != (retries == 0) || err != nil {
				t.Errorf("with %d retries, the lock is lost: %v; Unlock = %v", retries, isLost, err)
			}
		}
	})
}
