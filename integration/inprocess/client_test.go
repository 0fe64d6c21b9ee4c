package inprocess_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/gateway/client"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// The tests of package client are here and in the files beside this one. Its own directory has only its examples.

func withClient(t *testing.T, body func(*testing.T, *inprocess.Cluster, *client.Client)) {
	inprocess.Test(t, inprocess.Options{}, func(t *testing.T, c *inprocess.Cluster) {
		body(t, c, clientOf(t, c, c.Address(t, "g1")))
	})
}

func clientOf(t *testing.T, c *inprocess.Cluster, address string) *client.Client {
	transport := &http.Transport{DialContext: c.DialContext}
	t.Cleanup(transport.CloseIdleConnections)
	return &client.Client{Address: address, HTTP: &http.Client{Transport: transport, Timeout: 15 * time.Second}}
}

func mustPut(t *testing.T, kv *client.Client, key, value string) {
	t.Helper()
	if _, err := kv.Put(t.Context(), key, []byte(value)); err != nil {
		t.Fatal(err)
	}
}

func appendX(e *client.Entry) error {
	e.Value = append(e.Value, 'x')
	return nil
}

func isUnknown(err error) bool {
	e, ok := errors.AsType[*client.Error](err)
	return ok && e.Unknown
}

type transportFunc func(*http.Request) (*http.Response, error)

func (f transportFunc) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func TestClientTakesAnyKeyAndValue(t *testing.T) {
	withClient(t, func(t *testing.T, _ *inprocess.Cluster, kv *client.Client) {
		ctx, seen := t.Context(), errors.New("seen")
		for key, value := range map[string]string{"a": "", "a b/?#%2F+&;": "\xff\x00", "/a//b": "<é>\n", "a/../b": "1",
			"a\n/\u202e": "\x1b", "folder/": "null"} {
			mustPut(t, kv, key, value)
			version, err := kv.Update(ctx, key, appendX)
			if err != nil {
				t.Fatal(err)
			}
			value += "x"
			if got, v, err := kv.Get(ctx, key); string(got) != value || v != version {
				t.Errorf("Get(%q) = %q, %s, %v; want %q, %s", key, got, v, err, value, version)
			}
			if all, err := kv.List(ctx, ""); len(all) != 1 || all[0].Key != key || string(all[0].Value) != value {
				t.Errorf("List = %+v, %v; want only %q", all, err, key)
			}
			if err := kv.Watch(ctx, key, func(keys map[string]client.Entry) error {
				if len(keys) != 1 || string(keys[key].Value) != value || keys[key].Version != version {
					t.Errorf("Watch(%q) has %+v", key, keys)
				}
				return seen
			}); err != seen {
				t.Errorf("Watch(%q) = %v", key, err)
			}
			if err := errors.Join(kv.Delete(ctx, key), kv.Delete(ctx, key)); err != nil {
				t.Fatal(err)
			}
			if _, _, err := kv.Get(ctx, key); !errors.Is(err, client.ErrNotFound) {
				t.Errorf("Get(%q) after Delete = %v", key, err)
			}
		}
	})
}

func TestClientListsAllPages(t *testing.T) {
	tier.CI(t)
	withClient(t, func(t *testing.T, c *inprocess.Cluster, kv *client.Client) {
		c.Store(t, "g1", inprocess.NumberedKeys("app/sub/", 1001, "v"))
		if all, err := kv.List(t.Context(), "app"); len(all) != 1001 {
			t.Errorf("List returns %d keys, %v", len(all), err)
		}
	})
}

func TestClientUpdateKeepsMetadata(t *testing.T) {
	tier.CI(t)
	withClient(t, func(t *testing.T, c *inprocess.Cluster, kv *client.Client) {
		ctx, expires := t.Context(), time.Now().Add(time.Hour).Truncate(time.Second)
		session, _, err := c.ConsulClient(t, kv.Address).Session().CreateNoChecks(nil, nil)
		if err != nil {
			t.Fatal(err)
		}
		c.Client.Do(ctx, "PUT", kv.Address, "/v1/kv/locked?flags=18446744073709551615&acquire="+session, new("v"))
		if _, err = kv.Update(ctx, "typed", func(e *client.Entry) error {
			e.Type, e.Expires = "text/csv", expires
			return nil
		}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Second)
		for _, key := range []string{"locked", "typed"} {
			if _, err := kv.Update(ctx, key, appendX); err != nil {
				t.Fatal(err)
			}
			fail := func(e *client.Entry) error { e.Value = nil; return io.EOF }
			if _, err := kv.Update(ctx, key, fail); err != io.EOF {
				t.Errorf("Update = %v, want the error of its function", err)
			}
		}
		all, err := kv.List(ctx, "")
		if len(all) != 2 || string(all[0].Value) != "vx" || all[0].Session != session || all[0].Flags != 1<<64-1 ||
			string(all[1].Value) != "x" || all[1].Type != "text/csv" || !all[1].Expires.Equal(expires) {
			t.Errorf("List = %+v, %v", all, err)
		}
	})
}

func TestClientLosesNoConcurrentUpdate(t *testing.T) {
	tier.CI(t)
	withClient(t, func(t *testing.T, _ *inprocess.Cluster, kv *client.Client) {
		var writers sync.WaitGroup
		for range 50 {
			writers.Go(func() {
				if _, err := kv.Update(t.Context(), "k", appendX); err != nil {
					t.Error(err)
				}
			})
		}
		writers.Wait()
		if got, _, err := kv.Get(t.Context(), "k"); len(got) != 50 {
			t.Errorf("the key has %d updates, %v", len(got), err)
		}
	})
}

func TestClientNeverWritesTwice(t *testing.T) {
	tier.CI(t)
	withClient(t, func(t *testing.T, c *inprocess.Cluster, direct *client.Client) {
		ctx := t.Context()
		update := func(kv *client.Client) error { _, err := kv.Update(ctx, "k", appendX); return err }
		put := func(kv *client.Client) error { _, err := kv.Put(ctx, "k", []byte("mine")); return err }
		remove := func(kv *client.Client) error { return kv.Delete(ctx, "k") }
		set := func(value string) {
			if value != "" {
				mustPut(t, direct, "k", value)
			} else if err := remove(direct); err != nil {
				t.Fatal(err)
			}
		}
		for name, tt := range map[string]struct {
			write     func(*client.Client) error
			before    string  // empty for no value
			arrives   bool    // the first attempt is committed, and only its response is lost
			meanwhile *string // what another client writes then
			want      string
			unknown   bool
		}{
			"an update's request is lost":  {update, "v", false, nil, "vx", false},
			"an update's response is lost": {update, "v", true, nil, "vx", true},
			"another has the same result":  {update, "v", false, new("vx"), "vx", true},
			"a created key is deleted":     {update, "", true, new(""), "", true},
			"a put is overwritten":         {put, "v", true, new("later"), "later", true},
			"a deleted key is created":     {remove, "v", true, new("later"), "later", true},
		} {
			set(tt.before)
			kv, failed := clientOf(t, c, direct.Address), false
			kv.ShouldRetry = func(e *client.Error) bool { return e.Name == "" }
			kv.HTTP.Transport = transportFunc(func(r *http.Request) (*http.Response, error) {
				if r.Method == "GET" || failed {
					return direct.HTTP.Transport.RoundTrip(r)
				}
				failed = true
				if tt.arrives { // with another context, the client learns nothing of the connection
					resp, err := direct.HTTP.Transport.RoundTrip(r.WithContext(ctx))
					if err != nil {
						t.Fatal(err)
					}
					resp.Body.Close()
				}
				if tt.meanwhile != nil {
					set(*tt.meanwhile)
				}
				return nil, io.ErrUnexpectedEOF
			})
			err := tt.write(kv)
			got, _, _ := direct.Get(ctx, "k")
			if string(got) != tt.want || isUnknown(err) != tt.unknown || (err != nil && !tt.unknown) {
				t.Errorf("%s: the key has %q, want %q; error: %v", name, got, tt.want, err)
			}
		}
	})
}

func TestClientSurvivesARestartOfTheGateway(t *testing.T) {
	tier.CI(t)
	withClient(t, func(t *testing.T, c *inprocess.Cluster, kv *client.Client) {
		var failures atomic.Int32
		kv.ShouldRetry = func(e *client.Error) bool { failures.Add(1); return e.Retryable }
		node := clientOf(t, c, c.Address(t, "n1"))
		ctx, stop := context.WithCancel(t.Context())
		copies, ended := make(chan map[string]client.Entry, 100), make(chan error, 2)
		go func() {
			ended <- kv.Watch(ctx, "app/", func(keys map[string]client.Entry) error { copies <- keys; return nil })
		}()
		expect := func(want map[string]string) {
			t.Helper()
			time.Sleep(25 * time.Second) // longer than the longest backoff, two heartbeats and http.Client.Timeout
			if len(copies) != 1 {
				t.Fatalf("Watch has passed on %d copies, want one with %v", len(copies), want)
			}
			got := <-copies
			if !maps.EqualFunc(got, want, func(e client.Entry, v string) bool { return string(e.Value) == v }) {
				t.Fatalf("the copy is %v, want %v", got, want)
			}
			clear(got)
		}
		expect(nil)
		mustPut(t, kv, "app/a", "1")
		expect(map[string]string{"app/a": "1"})
		mustPut(t, kv, "app/b", "2")
		expect(map[string]string{"app/a": "1", "app/b": "2"})
		if failures.Load() > 0 {
			t.Error("Watch has reconnected without a reason")
		}

		c.Kill(t, "g1")
		mustPut(t, node, "app/c", "3")
		if err := node.Delete(ctx, "app/a"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute) // longer than other calls retry
		go func() { _, err := kv.Put(ctx, "other", nil); ended <- err }()
		time.Sleep(time.Second)
		c.Start(t, "g1")
		if err := <-ended; err != nil || failures.Load() == 0 {
			t.Fatalf("after %d failures: %v", failures.Load(), err)
		}
		expect(map[string]string{"app/b": "2", "app/c": "3"})
		stop()
		if err := <-ended; err != context.Canceled {
			t.Errorf("Watch = %v", err)
		}
	})
}

// scriptedClient returns a client whose requests all get one response.
func scriptedClient(t *testing.T, status int, contentType, body string) *client.Client {
	respond := transportFunc(func(r *http.Request) (*http.Response, error) {
		if r.Header.Get("X-Consul-Token") != "secret" || !strings.HasPrefix(r.URL.String(), "https://gw/base/") {
			t.Errorf("a request for %s has the headers %v", r.URL, r.Header)
		}
		return &http.Response{StatusCode: status, Status: fmt.Sprint(status), Body: io.NopCloser(strings.NewReader(body)),
			Header: http.Header{"Content-Type": {contentType}, "Location": {"https://other/"}}}, nil
	})
	return &client.Client{Address: "https://gw/base/", Token: "secret", HTTP: &http.Client{Transport: respond},
		ShouldRetry: func(*client.Error) bool { return false }}
}

func TestClientWatchAppliesResetsAndOnlyWholeBatches(t *testing.T) {
	stream := `{"reset":true} {"key":"a"} {"cursor":"1"} {"reset":true} {"key":"b"} {"new":1} {"cursor":"2"} {"key":"c"} `
	got := ""
	err := scriptedClient(t, 200, "", strings.ReplaceAll(stream, " ", "\n")).Watch(t.Context(), "",
		func(keys map[string]client.Entry) error {
			for key := range keys {
				got += key + ","
			}
			return nil
		})
	if got != "a,b," || !errors.Is(err, io.EOF) {
		t.Errorf("Watch passes on %s and returns %v", got, err)
	}
}

func TestClientTakesNoAnswerOfAProxyForAGateways(t *testing.T) {
	for _, tt := range []struct {
		status            int
		contentType, body string
		unknown           bool
	}{
		{404, "text/plain", "404 page not found", false},
		{404, "application/json", `{"error":"not_found","key":"k"}`, false},
		{404, "application/json", `{"error":"not_found","outcome":"none"}`, false}, // a gateway, at a wrong path
		{307, "", "", false},
		{200, "text/html", "<form>", true},
		{200, "application/json", "{}", true},
		{200, "", "", true},
		{503, "text/html", "<h1>", true},
	} {
		ctx, kv := t.Context(), scriptedClient(t, tt.status, tt.contentType, tt.body)
		_, _, get := kv.Get(ctx, "k")
		_, list := kv.List(ctx, "")
		_, put := kv.Put(ctx, "k", nil)
		_, update := kv.Update(ctx, "k", appendX)
		for i, err := range []error{get, list, put, update, kv.Delete(ctx, "k"), kv.Watch(ctx, "", nil)} {
			if err == nil || errors.Is(err, client.ErrNotFound) {
				t.Errorf("%+v: call %d returns %v", tt, i, err)
			}
		}
		if isUnknown(get) || isUnknown(put) != tt.unknown {
			t.Errorf("%+v: Get = %v, Put = %v", tt, get, put)
		}
	}
}

var errDelivered = errors.New("a copy was delivered")

func watchOnce(t *testing.T, kv *client.Client, name string) error {
	return kv.Watch(t.Context(), name, func(map[string]client.Entry) error { return errDelivered })
}

func TestClientReportsNoKeysOnlyIfThereAreNone(t *testing.T) {
	options := inprocess.Options{Nodes: 1, Replicas: 1,
		GatewayArgs: []string{"-from-consul", "team/old/,locks/"}}
	inprocess.Test(t, options, func(t *testing.T, c *inprocess.Cluster) {
		ctx, kv := t.Context(), clientOf(t, c, c.Address(t, "g1"))
		c.Store(t, "g1", inprocess.Keys{"app/db/host": "1", "both": "1", "both/k": "1"})
		for name, want := range map[string]string{"app": `"app/"`, "/app": `"app/"`, "/app/": "leading slash",
			"/app/db/host": "leading slash", "team/": "Consul", "team": `"team/"`, "team/old": `"team/old/"`,
			"team/old/k": "Consul",
			"ap":         "delivered", "new/": "delivered", "/new/": "delivered", "both": "delivered"} {
			if err := watchOnce(t, kv, name); !strings.Contains(err.Error(), want) {
				t.Errorf("Watch(%q) = %v, want %s", name, err, want)
			}
		}
		for name, want := range map[string]string{"/app": "leading slash", "/": "leading slash", "team": "Consul",
			"team/old/": "Consul", "locks": "Consul", "locks/a/": "Consul", "new": "<nil>", "/new/": "<nil>"} {
			if _, err := kv.List(ctx, name); !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("List(%q) = %v, want %s", name, err, want)
			}
		}
		if _, _, err := kv.Get(ctx, "/both"); !strings.Contains(fmt.Sprint(err), "leading slash") {
			t.Errorf("Get with a leading slash = %v", err)
		}
		for _, key := range []string{"team/old/k", "locks/a"} {
			_, _, get := kv.Get(ctx, key)
			_, update := kv.Update(ctx, key, appendX)
			deletion := kv.Delete(ctx, key)
			_, put := kv.Put(ctx, key, []byte("1"))
			_, _, getAfterPut := kv.Get(ctx, key)
			_, updateAfterPut := kv.Update(ctx, key, appendX)
			for i, err := range []error{get, update, deletion, put, getAfterPut, updateAfterPut, kv.Delete(ctx, key)} {
				if !strings.Contains(fmt.Sprint(err), "Consul") || errors.Is(err, client.ErrNotFound) {
					t.Errorf("call %d for %s returns %v", i, key, err)
				}
			}
		}
	})
}

func TestClientTakesNoHiddenKeysForMissing(t *testing.T) {
	for keys, want := range map[string]string{"": "key:read", `{"key":"app/a"}`: "<nil>"} {
		_, err := scriptedClient(t, 200, "", `{"keys":[`+keys+`],"filtered":true}`).List(t.Context(), "app/")
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("List of [%s] = %v, want %s", keys, err, want)
		}
	}
	const reset, end = `{"reset":true} `, `{"cursor":"1","filtered":true} `
	const first = reset + `{"key":"a"} ` + end
	for stream, want := range map[string]string{reset + end: "key:read", first + reset + end: "key:read",
		first + `{"key":"a","delete":true} ` + end: "EOF"} {
		err := scriptedClient(t, 200, "", strings.ReplaceAll(stream, " ", "\n")).Watch(t.Context(), "",
			func(map[string]client.Entry) error { return nil })
		if !strings.Contains(err.Error(), want) {
			t.Errorf("Watch of %s= %v, want %s", stream, err, want)
		}
	}
}

func TestClientWatchWaitsForItsFirstGateway(t *testing.T) {
	tier.CI(t)
	withClient(t, func(t *testing.T, c *inprocess.Cluster, first *client.Client) {
		mustPut(t, first, "app/k", "v")
		c.Stop(t, "g1")
		kv, ended := clientOf(t, c, first.Address), make(chan error, 1)
		go func() { ended <- watchOnce(t, kv, "app/") }()
		time.Sleep(5 * time.Minute) // of the fake clock
		c.Start(t, "g1")
		if err := <-ended; !errors.Is(err, errDelivered) {
			t.Errorf("Watch = %v", err)
		}
		if err := watchOnce(t, clientOf(t, c, "https://"+strings.TrimPrefix(first.Address, "http://")), "app/"); err == nil ||
			errors.Is(err, errDelivered) {
			t.Errorf("with the wrong scheme, Watch = %v", err)
		}
	})
}
