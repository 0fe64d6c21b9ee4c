package limits

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/base/limits/clients"
)

// newClient returns the context of a request from a further client.
func newClient(t *testing.T) context.Context {
	return clients.With(t.Context(), new(clients.Table).Connect("10.0.0.1"))
}

// grantOrder lets one request wait for each letter, and returns the order in which they get the only permit. Equal
// letters are one client.
func grantOrder(t *testing.T, arrivals string) (order string) {
	synctest.Test(t, func(t *testing.T) {
		q, senders, granted := new(Limit).Queue(0, time.Minute, ""), map[rune]context.Context{}, make(chan rune)
		for _, name := range arrivals {
			if senders[name] == nil {
				senders[name] = newClient(t)
			}
			ctx := senders[name]
			go func() {
				if err := q.Acquire(ctx, 1); err != nil {
					t.Error(err)
				}
				granted <- name
			}()
			synctest.Wait()
		}
		for range arrivals {
			q.Release(1)
			order += string(<-granted)
		}
		if len(q.turns.lines) != 0 {
			t.Errorf("%d lines are left", len(q.turns.lines))
		}
	})
	return order
}

func TestClientsTakeEverySecondGrantInTurns(t *testing.T) {
	for arrivals, want := range map[string]string{
		"aaaaaaaab":  "abaaaaaaa",  // a client doesn't wait for all requests of a runaway
		"ppppabcdef": "papbpcpdef", // a proxy doesn't wait for a round of all others
		"abcdef":     "abcdef",
	} {
		if got := grantOrder(t, arrivals); got != want {
			t.Errorf("%s are served as %s, want %s", arrivals, got, want)
		}
	}
}

func TestOneClientCannotHoldAllPermits(t *testing.T) {
	q, runaway := new(Limit).Queue(16, 0, "full"), newClient(t)
	var releases []func()
	for range 20 {
		if release, err := q.Hold(runaway); err == nil {
			releases = append(releases, release)
		}
	}
	release, err := q.Hold(newClient(t))
	if len(releases) != 15 || err != nil {
		t.Fatalf("one client holds %d of 16 permits, and another gets %v", len(releases), err)
	}
	if _, err := q.Hold(newClient(t)); err == nil {
		t.Error("a third client gets a 17th permit")
	}
	for _, release := range append(releases, release) {
		release()
	}
	if q.free != 16 || len(q.shares.queues) != 0 {
		t.Errorf("%d permits are free and %d queues are left, want 16 and none", q.free, len(q.shares.queues))
	}
}

func TestAClientWaitsOnlyBehindItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		queues, runaway, began := new(Limit).ClientQueues(4, time.Second, "full"), newClient(t), time.Now()
		all, err := queues.Acquire(runaway, "a/", 9)
		if err != nil {
			t.Fatalf("a request for more than all permits: %v", err)
		}
		_, otherClient := queues.Acquire(newClient(t), "a/", 4)
		_, otherName := queues.Acquire(runaway, "b/", 4)
		if otherClient != nil || otherName != nil || time.Since(began) != 0 {
			t.Errorf("another client gets %v and another name %v, after %v", otherClient, otherName, time.Since(began))
		}
		if _, err := queues.Acquire(runaway, "a/", 1); err == nil || time.Since(began) != time.Second {
			t.Errorf("one more request gets %v after %v, want a refusal after a second", err, time.Since(began))
		}
		all.Keep(3)
		if _, err := queues.Acquire(runaway, "a/", 1); err != nil {
			t.Errorf("the permit that was given back: %v", err)
		}
	})
}

// fill opens accounts of 10 bytes until one is refused, and returns them with that refusal.
func fill(ctx context.Context, b *Budget) (accounts []*Account, _ error) {
	for {
		a := b.OpenFor(ctx)
		if err := a.Grow(10); err != nil {
			return accounts, err
		}
		accounts = append(accounts, a)
	}
}

func TestOneClientCannotHoldAllMemory(t *testing.T) {
	whole, runaway := new(Limit).Budget(3400, "full"), newClient(t)
	part := whole.Share(1700, "full")
	ofPart, _ := fill(runaway, part)
	ofRest, err := fill(runaway, whole)
	if part.Used() != 1600 || whole.Used() != 3200 || !strings.Contains(err.Error(), "this client") {
		t.Errorf("one client holds %d of 1700 and %d of 3400, and then gets %q", part.Used(), whole.Used(), err)
	}
	if _, err := fill(newClient(t), whole); whole.Used() != 3380 || err.Error() != "full" {
		t.Errorf("two clients hold %d of 3400, and the second one then gets %q", whole.Used(), err)
	}
	for _, a := range append(ofPart, ofRest...) {
		a.Shrink(3)
		a.Close()
	}
	if c := clients.Of(runaway); c.Memory.Load() != 0 || c.SideMemory.Load() != 0 || whole.Used() != 180 {
		t.Errorf("the client is left with %d and %d, the budget with %d", c.Memory.Load(), c.SideMemory.Load(), whole.Used())
	}
}

func TestAClientsOnlyRequestMayTakeAllThatFits(t *testing.T) {
	a := new(Limit).Budget(1700, "full").OpenFor(newClient(t))
	for _, n := range []int{100, 1600} {
		if err := a.Grow(n); err != nil {
			t.Errorf("Grow(%d) = %v", n, err)
		}
	}
	if a.Grow(1) == nil || a.Held() != 1700 {
		t.Errorf("the account holds %d of 1700", a.Held())
	}
}
