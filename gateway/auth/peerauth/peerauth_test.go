package peerauth

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"log/slog"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/auth/mtls"
	"ringkv/hashring/protocol/wire"
)

// catalog is what Consul lists.
type catalog struct {
	mu      sync.Mutex // guards the rest
	all     []Entry
	partial bool
	err     error
	asked   int
	log     bytes.Buffer // of the program that asks
}

func (c *catalog) list(context.Context) ([]Entry, bool, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.asked++
	return slices.Clone(c.all), !c.partial, c.err
}

func (c *catalog) set(change func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change()
}

// file is a Memory.
type file struct{ text []byte }

func (f *file) Load() ([]byte, error)  { return f.text, nil }
func (f *file) Save(text []byte) error { f.text = text; return nil }

// pass lets time pass, and then waits until nothing happens any more.
func pass(d time.Duration) { time.Sleep(d); synctest.Wait() }

// run runs Callers of a node until the test ends.
func run(t *testing.T, c *catalog, m Memory) *Callers {
	t.Helper()
	callers := New(Options{Own: "self", List: c.list, Memory: m,
		Log: slog.New(slog.NewTextHandler(&c.log, nil))})
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- callers.Run(ctx) }()
	t.Cleanup(func() {
		stop()
		if err := <-done; err != nil {
			t.Errorf("Run = %v", err)
		}
	})
	synctest.Wait()
	return callers
}

var (
	self    = Entry{Key: "self"}
	node    = Entry{Key: "node"}
	gateway = Entry{Key: "gateway", Gateway: true}
	keyless = Entry{Gateway: true}
)

// may says who gets a connection: "all" may ask for everything, "some" for what gateways need.
func may(t *testing.T, c *Callers, key string) string {
	t.Helper()
	switch caller, err := c.admit(t.Context(), key); {
	case err != nil:
		return "none"
	case caller.Gateway:
		return "some"
	}
	return "all"
}

func expect(t *testing.T, c *Callers, when string, want map[string]string) {
	t.Helper()
	for key, want := range want {
		if got := may(t, c, key); got != want {
			t.Errorf("%s: a caller with the key %q may ask for %s, want %s", when, key, got, want)
		}
	}
}

var (
	nobody  = map[string]string{"": "none", "node": "none", "gateway": "none", "unknown": "none"}
	allHave = map[string]string{"": "none", "node": "all", "gateway": "some", "unknown": "none"}
)

func TestOnlyListedKeysAreAdmitted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		consul := &catalog{err: errors.New("no answer")}
		c := run(t, consul, nil)
		expect(t, c, "without Consul", nobody)
		consul.set(func() { consul.err, consul.all = nil, []Entry{gateway, keyless, node, self} })
		pass(2 * time.Second)
		expect(t, c, "beside a program without a key", allHave)
		if _, err := c.admit(t.Context(), "unknown"); !errors.Is(err, wire.ErrUnlisted) {
			t.Errorf("an unknown key is refused with %v, want wire.ErrUnlisted", err)
		}
	})
}

// The saved allowlists of 0.12 and earlier have the member without_key.
func TestASavedAllowlistAdmitsNobodyWithoutAKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		saved := &file{text: []byte(`{"nodes":["node","self"],"gateways":["gateway"],"without_key":true}`)}
		expect(t, run(t, &catalog{err: errors.New("no answer")}, saved), "after a restart", allHave)
	})
}

// TestANewKeyIsLookedUp: a program may ask a node that hasn't heard of it yet.
func TestANewKeyIsLookedUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		consul := &catalog{all: []Entry{self}}
		c := run(t, consul, &file{text: []byte(`{"nodes":["self"]}`)})
		pass(time.Hour)
		go func() {
			time.Sleep(admitTimeout / 4)
			consul.set(func() { consul.all = []Entry{gateway, node, self} })
		}()
		began, before := time.Now(), consul.asked
		if got := may(t, c, "node"); got != "all" || time.Since(began) > admitTimeout {
			t.Errorf("a key that is listed a moment later may ask for %s after %v, want all", got,
				time.Since(began))
		}
		for range 1000 {
			go func() { _, _ = c.admit(t.Context(), "unknown") }()
		}
		pass(10 * time.Second)
		most := before + maxPollRate*11
		if consul.asked > most {
			t.Errorf("Consul was asked %d times, want %d at most", consul.asked, most)
		}
	})
}

// TestANewGatewayAsksAnother: they ask each other who reads a key, and may do so from their start.
func TestANewGatewayAsksAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		consul := &catalog{all: []Entry{keyless, self}}
		c := run(t, consul, nil)
		pass(time.Second)
		r := httptest.NewRequestWithContext(t.Context(), "GET", "/readers", nil)
		if c.Knows(r) {
			t.Error("a program without a key is known")
		}
		r.TLS = &tls.ConnectionState{PeerCertificates: []*x509.Certificate{{}}}
		if c.Knows(r) {
			t.Error("a program that Consul doesn't list is known")
		}
		consul.set(func() {
			consul.all = append(consul.all, Entry{Key: mtls.KeyOf(r.TLS), Gateway: true})
		})
		if !c.Knows(r) {
			t.Error("a gateway that Consul lists isn't known")
		}
	})
}

// TestAKeyThatIsMissing: Consul may lose a registration for a while.
func TestAKeyThatIsMissing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		consul := &catalog{all: []Entry{gateway, self}}
		c := run(t, consul, nil)
		caller, err := c.admit(t.Context(), "gateway")
		if err != nil {
			t.Fatal(err)
		}
		for _, missing := range []time.Duration{keyTTL / 2, keyTTL + pollInterval} {
			consul.set(func() { consul.all = []Entry{self} })
			pass(missing)
			if gone := caller.Gone.Err() != nil; gone != (missing > keyTTL) {
				t.Errorf("after %v without its key, the gateway's connection has ended: %v", missing, gone)
			}
			consul.set(func() { consul.all = []Entry{gateway, self} })
			pass(pollInterval)
			if got := may(t, c, "gateway"); got != "some" {
				t.Errorf("once it is back, the gateway may ask for %s", got)
			}
		}
	})
}

// TestListsThatDoNotCount: what is known stays if Consul hides something, or has lost it.
func TestListsThatDoNotCount(t *testing.T) {
	for name, change := range map[string]func(*catalog){
		"without the right to see gateways": func(c *catalog) { c.all, c.partial = []Entry{self}, true },
		"of an empty Consul":                func(c *catalog) { c.all = nil },
		"without this node":                 func(c *catalog) { c.all = []Entry{keyless} },
		"with an error":                     func(c *catalog) { c.err = errors.New("no leader") },
	} {
		synctest.Test(t, func(t *testing.T) {
			consul := &catalog{all: []Entry{gateway, node, self}}
			c := run(t, consul, nil)
			pass(time.Hour)
			caller, err := c.admit(t.Context(), "gateway")
			if err != nil {
				t.Fatal(err)
			}
			consul.set(func() { change(consul) })
			pass(time.Hour)
			if expect(t, c, "after a list "+name, allHave); caller.Gone.Err() != nil {
				t.Errorf("a list %s ends a connection", name)
			}
		})
		synctest.Test(t, func(t *testing.T) {
			consul := new(catalog)
			change(consul)
			c := run(t, consul, nil)
			pass(time.Hour)
			expect(t, c, "with no other list than one "+name, nobody)
			consul.set(func() { consul.all, consul.partial, consul.err = []Entry{self}, true, nil })
			pass(time.Hour)
			if got := strings.Count(consul.log.String(), "service:read"); got != 1 {
				t.Errorf("the log says %d times what the token lacks, want once: %s", got, &consul.log)
			}
		})
	}
}

// With a token that may see only nodes, the lists look whole until there is a gateway.
func TestAFilteredListAdmitsOnlyItsKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		consul := &catalog{all: []Entry{self}}
		c := run(t, consul, nil)
		pass(time.Hour)
		consul.set(func() { consul.all, consul.partial = []Entry{node, self}, true })
		pass(pollInterval)
		expect(t, c, "with a hidden gateway", map[string]string{"node": "all", "gateway": "none", "": "none", "unknown": "none"})
		if _, err := c.admit(t.Context(), "gateway"); err == nil || !strings.Contains(err.Error(), "service:read") {
			t.Errorf("the hidden gateway is told %v, want what the node's token is missing", err)
		}
		consul.set(func() { consul.all, consul.partial = []Entry{gateway, node, self}, false })
		pass(time.Second)
		expect(t, c, "with the right to see it", allHave)
	})
}

// TestARestartWithoutConsul: nodes that were all killed know each other again.
func TestARestartWithoutConsul(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		kept := new(file)
		c := run(t, &catalog{all: []Entry{gateway, node, self}}, kept)
		pass(time.Hour)
		away := &catalog{err: errors.New("no answer")}
		again := run(t, away, kept)
		expect(t, again, "after a restart", allHave)
		if err := again.AwaitOwn(t.Context()); err != nil {
			t.Errorf("the others know this node, and yet: %v", err)
		}
		kept.text = []byte("{")
		expect(t, run(t, away, kept), "with a damaged file", nobody)
		expect(t, c, "meanwhile", allHave)
	})
}

// A node that was stopped is off Consul's list when it starts again, and there is nothing to warn of.
func TestARestartIsQuiet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		consul := &catalog{all: []Entry{gateway, node}}
		c := run(t, consul, &file{text: []byte(`{"nodes":["node","self"],"gateways":["gateway"]}`)})
		pass(time.Second)
		consul.set(func() { consul.all = []Entry{gateway, node, self} })
		pass(time.Hour)
		expect(t, c, "after a restart", allHave)
		if consul.log.Len() > 0 {
			t.Errorf("the log says: %s", &consul.log)
		}
		consul.set(func() { consul.all = nil })
		pass(time.Hour)
		if !strings.Contains(consul.log.String(), "doesn't name this node or gateway") {
			t.Errorf("Consul is empty, and the log says: %s", &consul.log)
		}
	})
}

// A disk may be full for days.
func TestAFullDiskIsLoggedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		consul := &catalog{all: []Entry{gateway, node, self}}
		run(t, consul, fullDisk{})
		pass(time.Hour)
		if got := strings.Count(consul.log.String(), "no space"); got != 1 {
			t.Errorf("the log says %d times that the disk is full, want once", got)
		}
	})
}

// fullDisk is a Memory that remembers nothing.
type fullDisk struct{}

func (fullDisk) Load() ([]byte, error) { return nil, nil }
func (fullDisk) Save([]byte) error     { return syscall.ENOSPC }

func TestNobodyIsAskedBeforeConsulListsThisProgram(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		consul := &catalog{all: []Entry{node}}
		c := run(t, consul, nil)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := c.AwaitOwn(ctx); err == nil {
			t.Error("a program that Consul doesn't list asks others")
		}
		consul.set(func() { consul.all, consul.partial = []Entry{self}, true })
		began := time.Now()
		if err := c.AwaitOwn(t.Context()); err != nil || time.Since(began) > time.Second {
			t.Errorf("once it is listed: %v after %v", err, time.Since(began))
		}
	})
}

func TestLearnedKeysCountOnlyWhileConsulIsAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &catalog{all: []Entry{self}}
		callers := New(Options{Own: "self", List: c.list, Learned: func() []string { return []string{"node"} },
			Log: slog.New(slog.DiscardHandler)})
		for _, tt := range []struct {
			err  error
			want string
		}{{nil, "none"}, {syscall.ECONNREFUSED, "all"}, {nil, "none"}} {
			c.set(func() { c.err = tt.err })
			pass(keyTTL)
			callers.fetch(t.Context())
			if got := may(t, callers, "node"); got != tt.want {
				t.Errorf("with Consul's error %v, the node may ask for %s, want %s", tt.err, got, tt.want)
			}
		}
	})
}
