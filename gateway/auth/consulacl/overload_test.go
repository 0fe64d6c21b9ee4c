package consulacl

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// With more tokens than Consul can be asked about, as many are answered as with just enough. The
// others hear that it is overload.
func TestMoreQuestionsThanConsulAnswers(t *testing.T) {
	served := func(clients int, reached ...string) int64 {
		var count atomic.Int64
		synctest.Test(t, func(t *testing.T) {
			f := newFake()
			f.took = 50 * time.Millisecond
			for i := range clients {
				f.tokens[fmt.Sprint(i)] = map[string]Permission{"": Write}
			}
			ac := start(t, f, "none", reached...)
			for i := range clients {
				want(t, with(t, ac, fmt.Sprint(i)), "first", "read write")
			}
			var all sync.WaitGroup
			from := time.Now().Add(2 * consulTimeout)
			end := from.Add(2 * consulTimeout)
			for i := range clients {
				all.Go(func() {
					time.Sleep(time.Duration(i) * 7 * time.Millisecond) // fake time
					for n := 0; time.Now().Before(end); n++ {
						err := with(t, ac, fmt.Sprint(i)).May(t.Context(), Read, fmt.Sprint(n))
						if now := time.Now(); err == nil && now.After(from) && now.Before(end) {
							count.Add(1)
						} else if err != nil && !errors.Is(err, ErrOverloaded) {
							t.Errorf("Consul answers, and a client gets: %v", err)
							return
						}
					}
				})
			}
			all.Wait()
			want(t, with(t, ac, "app"), "app/a", "read write")
		})
		return count.Load()
	}
	if few, many := served(maxCalls), served(100*maxCalls, "acl_calls"); many < few*9/10 {
		t.Errorf("%d clients get %d answers, and 100 times as many get %d", maxCalls, few, many)
	}
}

func someKeys(n int) []string {
	keys := make([]string, n)
	for i := range keys {
		keys[i] = fmt.Sprintf("app/hosts/%060d/settings", i)
	}
	return keys
}

// Clients with one token that list the same keys take the time and the calls of one client.
func TestClientsShareTheQuestionsOfAList(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake()
		c, keys := with(t, start(t, f, "none"), "app"), someKeys(2000)
		sets := 0
		for rest := keys; len(rest) > 0; sets++ {
			n, _ := nextSet(Read, rest)
			rest = rest[n:]
		}
		var clients sync.WaitGroup
		for i := range 100 {
			clients.Go(func() {
				time.Sleep(time.Duration(i) * f.took / 7) // fake time
				if may, err := c.Which(t.Context(), Read, keys); may != nil || err != nil {
					t.Errorf("Which = %d verdicts, %v, want nil for all", len(may), err)
				}
			})
		}
		clients.Wait()
		if n := f.asked("app"); n != sets {
			t.Errorf("%d calls, want %d", n, sets)
		}
		if n := testing.AllocsPerRun(5, func() { _, _ = c.Which(t.Context(), Read, keys) }); n > 0 {
			t.Errorf("cached answers take %v allocations", n)
		}
		if may, _ := c.Which(t.Context(), Write, []string{"doc/a"}); may.Has(0) {
			t.Error("a key that may be read may be written")
		}
	})
}

func BenchmarkKnownList(b *testing.B) {
	f := newFake()
	f.took = 0
	c, keys, ctx := with(b, start(b, f, "none"), "app"), someKeys(100_000), context.Background()
	_, err := c.Which(ctx, Read, keys)
	b.ReportAllocs()
	for b.Loop() && err == nil {
		_, err = c.Which(ctx, Read, keys)
	}
	if err != nil {
		b.Fatal(err)
	}
}
