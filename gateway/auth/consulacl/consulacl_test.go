package consulacl

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"

	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestWhoIsJudgedHow(t *testing.T) {
	yes, no := true, false
	consul := newFake()
	for _, tt := range []struct {
		name   string
		trust  string
		consul Consul
		acls   *bool
		r      Request
		want   string // "free", the token that is asked about, or a part of the error
		kind   error
	}{
		{"off", "any", consul, &yes, Request{Token: "\x00", Plain: true}, "free", nil},
		{"off, without Consul", "any", nil, nil, Request{}, "free", nil},
		{"trusted", "loopback", nil, nil, Request{Trusted: true, Plain: true}, "free", nil},
		{"trusted, with a bad token", "loopback", consul, &yes, Request{Trusted: true, Token: "x"},
			"free", nil},
		{"a token", "none", consul, &yes, Request{Token: "app"}, "app", nil},
		{"a token with spaces", "none", consul, &yes, Request{Token: " app\t"}, "app", nil},
		{"no token", "none", consul, &yes, Request{}, anonymous, nil},
		{"spaces alone", "none", consul, &yes, Request{Token: " \t\u00a0"}, anonymous, nil},
		{"no header", "none", consul, &yes, Request{Token: "a\x00b"}, "character", ErrBadToken},
		{"two headers", "none", consul, &yes, Request{Token: "a\r\nb"}, "character", ErrBadToken},
		{"plain", "none", consul, &yes, Request{Token: "app", Plain: true}, "https", ErrDenied},
		{"plain, without ACLs", "none", consul, &no, Request{Plain: true}, "https", ErrDenied},
		{"no ACLs", "loopback", consul, &no, Request{Token: "app"}, "Consul has no ACLs, so only " +
			"callers from -trust are served (now loopback): start with -trust loopback,10.0.0.0/8, or " +
			"enable ACLs", ErrDenied},
		{"no ACLs, in doubt", "loopback", consul, &no, Request{Doubt: "A proxy"}, "A proxy", ErrDenied},
		{"no Consul", "none", nil, nil, Request{}, "-nodes", ErrDenied},
		{"not known", "none", consul, nil, Request{Token: "app"}, "try again", ErrNotKnown},
	} {
		ac := &Control{Consul: tt.consul}
		if err := ac.Trust.Set(tt.trust); err != nil {
			t.Fatal(err)
		}
		c, err := ac.classify(tt.r, tt.acls)
		got := c.token
		if err != nil {
			got = err.Error()
		} else if c.Free() {
			got = "free"
		}
		if !errors.Is(err, tt.kind) || !strings.Contains(got, tt.want) || (err == nil && got != tt.want) {
			t.Errorf("%s: %q, want %q", tt.name, got, tt.want)
		}
	}
}

// rights says what a client may do with a key, in a word.
func decisions(c Client, key string) string {
	var words []string
	for _, p := range []Permission{Read, Write} {
		if err := c.May(context.Background(), p, key); err == nil {
			words = append(words, string(p))
		} else if errors.Is(err, ErrNotKnown) || errors.Is(err, ErrOverloaded) {
			return "not known"
		}
	}
	return strings.Join(words, " ")
}

func want(t *testing.T, c Client, key, rule string) {
	t.Helper()
	if got := decisions(c, key); got != rule {
		t.Errorf("%s on %q = %q, want %q", c.token, key, got, rule)
	}
}

func TestRightsAreThoseOfTheToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake()
		ac := start(t, f, "none")
		for key, rule := range map[string]string{"app/a": "read write", "app/secret": "",
			"app/secrets": "", "app/secre": "read write", "doc/x": "read", "x": "", "app": ""} {
			want(t, with(t, ac, "app"), key, rule)
			want(t, with(t, ac, ""), key, "")
			want(t, with(t, ac, "made up"), key, "")
		}
		c := with(t, ac, "app")
		err := c.May(t.Context(), Write, "doc/x")
		if e := (*Error)(nil); !errors.As(err, &e) || !strings.Contains(e.Detail, "key:write") ||
			!strings.Contains(e.Detail, `"doc/x"`) || e.Consul != "Permission denied: token with "+
			`AccessorID 'app' lacks permission 'key:write' on "doc/x"` {
			t.Errorf("the error is %+v", err)
		}
		if err := with(t, ac, "made up").May(t.Context(), Read, "a"); err != error(errUnknownToken) {
			t.Errorf("a token that was made up: %v", err)
		}
	})
}

// A decision has the names and values of all keys that its transaction wrote, whatever the rules say of its own name.
func TestNoClientHasRightsOnDecisions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		decision := record.DecisionKey(record.Version{HLC: 1, Writer: 1})
		f := newRulesFake()
		f.tokens["root"] = map[string]Permission{"": Write}
		for _, c := range []Client{with(t, start(t, f, "none"), "root"), {}} {
			want(t, c, decision, "")
			if may, err := c.Which(t.Context(), Read, []string{"a", decision}); !slices.Equal(may, Verdicts{true, false}) {
				t.Errorf("%q may read %v (%v) of a key and a decision", c.token, may, err)
			}
			if err := c.AuthorizePrefix(t.Context(), Read, record.DecisionPrefix); !errors.Is(err, ErrDenied) {
				t.Errorf("%q on the prefix of decisions: %v, want a denial", c.token, err)
			}
		}
	})
}

// One question is enough for half a minute, and what has changed counts soon after.
func TestAnswersAreRemembered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake()
		ac := start(t, f, "none")
		c := with(t, ac, "app")
		for range 29 {
			want(t, c, "app/a", "read write")
			time.Sleep(time.Second)
		}
		if n := f.asked("app"); n != 1 {
			t.Errorf("Consul was asked %d times in 29 s, want once", n)
		}
		f.change(func() { f.tokens["app"] = map[string]Permission{"app/": Read} })
		time.Sleep(2 * time.Second)
		want(t, c, "app/a", "read")
		f.change(func() { delete(f.tokens, "app") })
		time.Sleep(31 * time.Second)
		want(t, c, "app/a", "")
		f.asked("app")
		for range 9 {
			want(t, c, fmt.Sprint("app/", time.Now()), "")
			time.Sleep(time.Second)
		}
		if n := f.asked("app"); n != 0 {
			t.Errorf("Consul was asked %d times about a token that it didn't know 9 s ago", n)
		}
		f.change(func() { f.tokens["app"] = map[string]Permission{"": Write} })
		time.Sleep(2 * time.Second)
		want(t, c, "app/a", "read write")
	})
}

// Many requests of one token share a few calls.
func TestQuestionsGoTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake()
		c := with(t, start(t, f, "none"), "app")
		f.asked("")
		var clients sync.WaitGroup
		for i := range 1000 {
			clients.Go(func() { want(t, c, fmt.Sprint("app/", i%500), "read write") })
		}
		clients.Wait()
		if n := f.asked("app"); n > 20 || slices.Max(f.sizes) != AtOnce {
			t.Errorf("1000 requests for 500 keys took %d calls of up to %d questions, want some 10 of 128",
				n, slices.Max(f.sizes))
		}
	})
}

// Nobody gets in the way of others by making up tokens.
func TestMadeUpTokens(t *testing.T) {
	tier.CI(t)
	synctest.Test(t, func(t *testing.T) {
		f := newFake()
		ac := start(t, f, "none")
		good := with(t, ac, "app")
		want(t, good, "app/0", "read write")
		f.most = 0
		var bad sync.WaitGroup
		for i := range maxUnknownTokens + 1000 {
			bad.Go(func() {
				c := with(t, ac, fmt.Sprint("made up ", i))
				if r := decisions(c, "app/a"); r != "" && r != "not known" {
					t.Errorf("a token that was made up may %s", r)
				}
			})
		}
		for i := range 100 {
			began := time.Now()
			want(t, good, fmt.Sprint("app/", i), "read write")
			if took := time.Since(began); took > 5*f.took {
				t.Errorf("a good token waited %v for an answer that takes %v", took, f.took)
			}
		}
		bad.Wait()
		if f.most > maxCalls {
			t.Errorf("Consul had %d calls at once, want %d at most", f.most, maxCalls)
		}
		if len(ac.unknownTokens) > maxUnknownTokens || len(ac.tokens) > 1 {
			t.Errorf("%d unknown and %d known tokens are cached", len(ac.unknownTokens), len(ac.tokens))
		}
	})
}

// Whatever clients ask for, no more than so much is remembered of it.
func TestMemoryIsBounded(t *testing.T) {
	tier.CI(t)
	synctest.Test(t, func(t *testing.T) {
		f := newFake()
		f.took = 0
		for i := range 100 {
			f.tokens[fmt.Sprint(i)] = map[string]Permission{"": Write}
		}
		ac := start(t, f, "none", "acl_cache")
		for i := range maxDecisions + 1000 {
			want(t, with(t, ac, fmt.Sprint(i%100)), fmt.Sprint(i), "read write")
		}
		kept := 0
		for _, token := range ac.tokens {
			kept += len(token.decisions)
		}
		if kept != ac.decisions || kept != maxDecisions {
			t.Errorf("%d rights are kept, and %d counted, want %d", kept, ac.decisions, maxDecisions)
		}
	})
}

// While Consul is silent, its last answers hold.
func TestConsulIsSilent(t *testing.T) {
	for _, silence := range []string{"it refuses", "it hangs"} {
		t.Run(silence, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFake()
				ac := start(t, f, "none")
				c, gone := with(t, ac, "app"), with(t, ac, "gone")
				want(t, c, "app/a", "read write")
				want(t, gone, "app/a", "")
				f.change(func() {
					if silence == "it hangs" {
						f.took = time.Hour
					} else {
						f.down = errors.New("500: No cluster leader")
					}
				})
				time.Sleep(time.Minute)
				began := time.Now()
				if err := c.May(t.Context(), Read, "app/a"); err != nil || time.Since(began) > renewTimeout {
					t.Errorf("the first request waited %v: %v", time.Since(began), err)
				}
				time.Sleep(time.Hour) // by now it is known that Consul is silent
				began = time.Now()
				for range 100 {
					want(t, c, "app/a", "read write")
					want(t, gone, "app/a", "")
					want(t, c, "app/b", "not known")
				}
				if took := time.Since(began); took > 0 {
					t.Errorf("requests wait for a silent Consul: %v", took)
				}
				if s := ac.Status(); !strings.Contains(s.Warning, "Consul doesn't answer") {
					t.Errorf("while Consul is silent, the warning is %q", s.Warning)
				}
				f.change(func() { f.took, f.down = time.Millisecond, nil })
				time.Sleep(2 * consulTimeout)
				want(t, c, "app/b", "read write")
				if s := ac.Status(); s.Warning != "" {
					t.Errorf("Consul answers again, and the warning is %q", s.Warning)
				}
			})
		})
	}
}

// A program may start before Consul does.
func TestConsulStartsLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake()
		f.down = errors.New("connection refused")
		ac := start(t, f, "loopback")
		if _, err := ac.Client(t.Context(), Request{Token: "app"}); !errors.Is(err, ErrNotKnown) {
			t.Errorf("without Consul: %v, want that nothing is known", err)
		}
		if c, err := ac.Client(t.Context(), Request{Trusted: true}); err != nil || !c.Free() {
			t.Errorf("without Consul, a trusted client gets %v", err)
		}
		f.change(func() { f.down = nil })
		want(t, with(t, ac, "app"), "app/a", "read write") // it waits until Consul is asked again
	})
}

func TestAConsulWithoutACLs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake()
		f.tokens = nil
		ac := start(t, f, "none")
		if _, err := ac.Client(t.Context(), Request{Token: "app"}); !errors.Is(err, ErrDenied) {
			t.Errorf("Consul has no ACLs, and a client gets %v", err)
		}
		f.change(func() { f.tokens = newFake().tokens })
		time.Sleep(probeInterval + 2*time.Second)
		want(t, with(t, ac, "app"), "app/a", "read write")
		if s := ac.Status(); !s.On || s.Warning != "" {
			t.Errorf("status %+v, want no warning", s)
		}
		f.change(func() { f.tokens[anonymous] = map[string]Permission{"": Write} })
		time.Sleep(probeInterval + 2*time.Second)
		if s := ac.Status(); !strings.Contains(s.Warning, "everybody") {
			t.Errorf("everybody may write Consul's keys, and the warning is %q", s.Warning)
		}
	})
}

// Consul logs an error for each request with a token that it doesn't know.
func TestConsulsLogStaysQuiet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake()
		ac := start(t, f, "none")
		time.Sleep(time.Hour)
		want(t, with(t, ac, "app"), "app/a", "read write")
		f.mu.Lock()
		defer f.mu.Unlock()
		for _, token := range f.calls {
			if f.tokens[token] == nil {
				t.Fatalf("Consul was asked about %q, which it doesn't know", token)
			}
		}
	})
}

func TestWarningsOfAProgramThatIsOff(t *testing.T) {
	for _, tt := range []struct {
		addr  string
		acls  bool
		warns bool
	}{{"[::]:8001", false, true}, {"10.0.0.7:8001", false, true}, {"127.0.0.1:8001", true, true},
		{"127.0.0.1:8001", false, false}} {
		synctest.Test(t, func(t *testing.T) {
			f := newFake()
			if !tt.acls {
				f.tokens = nil
			}
			ac := New(Options{Consul: f, Addr: tt.addr, Log: slog.New(slog.DiscardHandler),
				Metrics: prometheus.NewRegistry()})
			_ = ac.Run(t.Context()) // ends by itself
			if s := ac.Status(); s.On || (s.Warning != "") != tt.warns {
				t.Errorf("%+v: status %+v", tt, s)
			}
		})
	}
}

// A list asks about many keys at once, and again only about the part that has changed.
func TestLists(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake()
		c := with(t, start(t, f, "none"), "app")
		var keys []string
		for i := range 20_000 {
			keys = append(keys, fmt.Sprintf("%s%05d", []string{"app/", "app/secret", "x/"}[i%3], i))
		}
		slices.Sort(keys)
		check := func(most int) {
			t.Helper()
			f.asked("")
			may, err := c.Which(t.Context(), Read, keys)
			if err != nil {
				t.Fatal(err)
			}
			for i, key := range keys {
				want := strings.HasPrefix(key, "app/") && !strings.HasPrefix(key, "app/secret")
				if may.Has(i) != want {
					t.Fatalf("%s may be read: %v, want %v", key, may.Has(i), want)
				}
			}
			if n := f.asked("app"); n > most {
				t.Errorf("%d calls, want %d at most", n, most)
			}
		}
		check(len(keys) / 90)
		check(0)
		keys = slices.Insert(keys, 7, "app/00000a")
		check(len(keys) / 200)
		for prefix, ok := range map[string]bool{"app/": true, "app/secret": false, "": false} {
			if err := c.AuthorizePrefix(t.Context(), Write, prefix); errors.Is(err, ErrDenied) == ok {
				t.Errorf("all keys that begin with %q may be written: %v, want %v", prefix, err, ok)
			}
		}
	})
}

func BenchmarkKnownRight(b *testing.B) {
	f := newFake()
	f.took = 0
	ac := start(b, f, "none")
	r, ctx := Request{Token: "app"}, context.Background()
	b.ReportAllocs()
	for b.Loop() {
		c, err := ac.Client(ctx, r)
		if err == nil {
			err = c.May(ctx, Read, "app/mykey1")
		}
		if err != nil {
			b.Fatal(err)
		}
	}
}
