package inprocess_test

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"ringkv/gateway/client"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// withGateways gives body a client of g1 and g2, in that order.
func withGateways(t *testing.T, body func(*testing.T, *inprocess.Cluster, *client.Client)) {
	tier.CI(t)
	inprocess.Test(t, inprocess.Options{Gateways: 2}, func(t *testing.T, c *inprocess.Cluster) {
		body(t, c, clientOfBoth(t, c))
	})
}

func clientOfBoth(t *testing.T, c *inprocess.Cluster) *client.Client {
	kv := clientOf(t, c, c.Address(t, "g1")+", "+c.Address(t, "g2"))
	kv.HTTP.Timeout = 0
	return kv
}

// intercept lets f stand between a client and its transport.
func intercept(kv *client.Client, f func(r *http.Request, next http.RoundTripper) (*http.Response, error)) {
	next := kv.HTTP.Transport
	kv.HTTP.Transport = transportFunc(func(r *http.Request) (*http.Response, error) { return f(r, next) })
}

// within fails the test unless do succeeds in time.
func within(t *testing.T, limit time.Duration, what string, do func() error) {
	t.Helper()
	began := time.Now()
	if err := do(); err != nil || time.Since(began) > limit {
		t.Errorf("%s takes %v, want at most %v; error: %v", what, time.Since(began), limit, err)
	}
}

func TestClientLeavesADeadOrHungGateway(t *testing.T) {
	for name, fault := range map[string]func(*testing.T, *inprocess.Cluster){
		"killed":  func(t *testing.T, c *inprocess.Cluster) { c.Kill(t, "g1") },
		"stopped": func(t *testing.T, c *inprocess.Cluster) { c.Signal(t, "g1") },
		"hung":    func(t *testing.T, c *inprocess.Cluster) { t.Cleanup(c.Isolate(t, "g1")) },
	} {
		t.Run(name, func(t *testing.T) {
			withGateways(t, func(t *testing.T, c *inprocess.Cluster, reader *client.Client) {
				ctx, updater, watcher := t.Context(), clientOfBoth(t, c), clientOfBoth(t, c)
				mustPut(t, reader, "k", "old")
				version, _ := updater.Put(ctx, "other", nil)
				values := make(chan string, 10)
				go watcher.Watch(ctx, "k", func(keys map[string]client.Entry) error {
					values <- string(keys["k"].Value)
					return nil
				})
				<-values
				time.Sleep(701 * time.Millisecond) // the watcher's probe has just succeeded
				fault(t, c)
				time.Sleep(time.Millisecond)
				mustPut(t, clientOf(t, c, c.Address(t, "g2")), "k", "new")
				var calls sync.WaitGroup
				for what, call := range map[string]func() error{
					"Get":         func() error { _, _, err := reader.Get(ctx, "k"); return err },
					"a first Get": func() error { _, _, err := clientOfBoth(t, c).Get(ctx, "k"); return err },
					"Watch":       func() error { <-values; return nil },
					"Apply": func() error {
						_, err := updater.Apply(ctx, client.Change{Key: "other", Version: version, Delete: true})
						return err
					},
				} {
					calls.Go(func() { within(t, 2*time.Second, what, call) })
				}
				calls.Wait()
				within(t, 10*time.Millisecond, "a clone's next call", func() error { return reader.Clone().Delete(ctx, "k") })
			})
		})
	}
}

func TestClientLeavesAGatewayThatReachesNoNode(t *testing.T) {
	withGateways(t, func(t *testing.T, c *inprocess.Cluster, kv *client.Client) {
		mustPut(t, kv, "k", "v")
		for _, node := range c.Nodes() {
			c.Cut(t, "g1", node)
		}
		within(t, 3*time.Second, "Get", func() error { _, _, err := kv.Get(t.Context(), "k"); return err })
	})
}

func TestClientWithShortDeadlinesLeavesAHungGateway(t *testing.T) {
	withGateways(t, func(t *testing.T, c *inprocess.Cluster, kv *client.Client) {
		mustPut(t, kv, "k", "v")
		defer c.Isolate(t, "g1")()
		for _, want := range []error{context.DeadlineExceeded, nil} {
			ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
			defer cancel()
			if _, _, err := kv.Get(ctx, "k"); !errors.Is(err, want) {
				t.Errorf("Get = %v, want %v", err, want)
			}
		}
	})
}

func TestClientKeepsASlowRequest(t *testing.T) {
	delay := func(r *http.Request, d time.Duration) {
		select {
		case <-time.After(d):
		case <-r.Context().Done():
		}
	}
	for name, tt := range map[string]struct {
		probeDelay time.Duration
		stops      bool
	}{
		"only the request is slow":     {},
		"the client's network is slow": {probeDelay: 1500 * time.Millisecond},
		"the gateway is shutting down": {stops: true},
	} {
		t.Run(name, func(t *testing.T) {
			withGateways(t, func(t *testing.T, c *inprocess.Cluster, kv *client.Client) {
				var probes atomic.Int32
				intercept(kv, func(r *http.Request, next http.RoundTripper) (*http.Response, error) {
					if r.URL.Path == "/livez" {
						probes.Add(1)
						delay(r, tt.probeDelay)
						return next.RoundTrip(r)
					}
					resp, err := next.RoundTrip(r)
					delay(r, 10*time.Second)
					return resp, errors.Join(err, r.Context().Err())
				})
				var writers sync.WaitGroup
				for key := range strings.FieldsSeq("a b c d e f") {
					writers.Go(func() {
						if _, err := kv.Put(t.Context(), key, nil); err != nil {
							t.Error(err)
						}
					})
				}
				if tt.stops {
					time.Sleep(100 * time.Millisecond)
					c.Stop(t, "g1")
				}
				writers.Wait()
				time.Sleep(time.Minute)
				if n := probes.Load(); n == 0 || n > 15 {
					t.Errorf("six requests of ten seconds have cost %d probes, want one every 0.7 s", n)
				}
			})
		})
	}
}

func TestClientRepeatsAWriteElsewhereOnlyIfThatIsSafe(t *testing.T) {
	withGateways(t, func(t *testing.T, c *inprocess.Cluster, direct *client.Client) {
		ctx := t.Context()
		apply := func(changes ...client.Change) func(*client.Client) error {
			return func(kv *client.Client) error { _, err := kv.Apply(ctx, changes...); return err }
		}
		version, _ := direct.Put(ctx, "k", []byte("v"))
		for _, tt := range []struct {
			name       string
			write      func(*client.Client) error
			isRepeated bool
		}{
			{"Put", func(kv *client.Client) error { _, err := kv.Put(ctx, "new", nil); return err }, false},
			{"Delete", func(kv *client.Client) error { return kv.Delete(ctx, "k") }, false},
			{"Do", func(kv *client.Client) error {
				_, err := kv.Do(ctx, client.Request{Method: "PUT", Path: "/v1/kv/new"})
				return err
			}, false},
			{"a creation", apply(client.Change{Key: "new"}), false},
			{"a checked creation", apply(client.Change{Key: "k", Version: version, Check: true}, client.Change{Key: "new"}), false},
			{"a creation beside the same value",
				apply(client.Change{Key: "k", Version: version, Value: []byte("v")}, client.Change{Key: "new"}), false},
			{"a replacement", apply(client.Change{Key: "k", Version: version}, client.Change{Key: "new", Check: true}), true},
		} {
			kv, atSecond := clientOfBoth(t, c), 0
			intercept(kv, func(r *http.Request, next http.RoundTripper) (*http.Response, error) {
				if r.URL.Path == "/kv/reached" && r.Method == "PUT" {
					return next.RoundTrip(r)
				} else if r.URL.Host == c.Address(t, "g1") {
					<-r.Context().Done()
					return nil, io.ErrUnexpectedEOF
				} else if r.Method != "GET" {
					atSecond++
				}
				return next.RoundTrip(r)
			})
			mustPut(t, kv, "reached", "")
			if err := tt.write(kv); isUnknown(err) == tt.isRepeated || (atSecond > 0) != tt.isRepeated {
				t.Errorf("%s is repeated %d times, and returns %v", tt.name, atSecond, err)
			}
			within(t, 10*time.Millisecond, "the next write", func() error { return kv.Delete(ctx, "reached") })
		}
		c.Kill(t, "g1")
		mustPut(t, clientOfBoth(t, c), "k", "a write without a connection has had no effect")
	})
}

func TestClientSendsNoTokenInPlainTextToAGatewayWithTLS(t *testing.T) {
	for _, list := range []string{"https://a:1,b:1", "https://a:1,http://b:1"} {
		kv := &client.Client{Address: list, Token: "secret", HTTP: new(http.Client)}
		kv.HTTP.Transport = transportFunc(func(r *http.Request) (*http.Response, error) {
			if r.URL.Host == "a:1" {
				return nil, syscall.ECONNREFUSED
			} else if r.Header.Get("X-Consul-Token") != "" {
				t.Errorf("with %s, the token goes to %s", list, r.URL)
			}
			return &http.Response{StatusCode: http.StatusBadRequest, Body: http.NoBody}, nil // as a server with TLS responds
		})
		_, _, err := kv.Get(t.Context(), "k")
		if isExplicit := strings.Contains(list, "http://"); errors.Is(err, syscall.ECONNREFUSED) != isExplicit {
			t.Errorf("with %s, Get = %v", list, err)
		}
	}
}

func TestClientTakesAListFromTheEnvironment(t *testing.T) {
	for _, tt := range []struct{ list, auth, want string }{
		{"a, b:1,http://c/as/web-1", "", "http://a:8001,http://b:1,http://c/as/web-1"},
		{"::1,[::2],[::3]:1", "", "http://[::1]:8001,http://[::2]:8001,http://[::3]:1"},
		{"https://a:1,b:1", "", ""},
		{"a:1, HTTPS://b:1", "", ""},
		{"a,b", "u:p,q", "http://u:p%2Cq@a:8001,http://u:p%2Cq@b:8001"},
		{"https://u:1,q@a", "", "https://u:1%2Cq@a"},
		{"https://u:p,q@a,http://b:1", "", "https://u:p%2Cq@a,http://b:1"},
		{"a,", "", ""},
		{"a,ftp://b", "", ""},
		{"https://u:secret@a,b", "", ""},
	} {
		env := map[string]string{"RINGKV_GATEWAY": tt.list, "CONSUL_HTTP_AUTH": tt.auth}
		kv, err := client.FromEnv(func(name string) string { return env[name] })
		if err != nil && (tt.want != "" || strings.Contains(err.Error(), "secret")) {
			t.Errorf("%s: %v", tt.list, err)
		} else if err == nil && kv.Address != tt.want {
			t.Errorf("%s becomes %s, want %q", tt.list, kv.Address, tt.want)
		}
	}
}
