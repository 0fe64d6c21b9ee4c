package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"maps"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/gateway/formats/changeset"
	"ringkv/gateway/formats/checkpoint"
	"ringkv/gateway/formats/keyfile"
	"ringkv/gateway/program/settings"
	"ringkv/hashring/base/machine"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/inprocess"
)

// A region is a cluster, and the link through which the command reaches it.
type region struct {
	testCluster
	*link
}

// regions are two clusters in fake time. The command runs on the network of the target.
type regions struct {
	t              *testing.T
	source, target region
}

// oneNode has a Consul, which gives each cluster an ID of its own.
var oneNode = inprocess.Options{Nodes: 1, Replicas: 1}

func withRegions(t *testing.T, body func(t *testing.T, r *regions)) {
	t.Helper()
	withRegionsOf(t, oneNode, oneNode, body)
}

func withRegionsOf(t *testing.T, source, target inprocess.Options, body func(t *testing.T, r *regions)) {
	t.Helper()
	withCluster(t, target, func(t *testing.T, c testCluster) {
		r := &regions{t: t, target: region{c, newLink(c, 9000, c)}}
		r.source = r.addRegion(9001, source)
		t.Setenv("RINGKV_GATEWAY", r.target.url)
		body(t, r)
	})
}

// addRegion starts a cluster on a network of its own, to which a port on the command's machine leads.
func (r *regions) addRegion(port int, o inprocess.Options) region {
	cluster := inprocess.New(r.t, o)
	transport := &http.Transport{DialContext: cluster.DialContext, DisableCompression: true}
	c := testCluster{cluster, r.t, r.target.hints, cluster.Address(r.t, "g1"), &http.Client{Transport: transport}}
	return region{c, newLink(r.target.testCluster, port, c)}
}

// A link is a proxy in front of a gateway, which can fail.
type link struct {
	url   string
	bytes atomic.Int64 // in the bodies of responses

	mu        sync.Mutex // guards the fields below
	intercept interceptor
	up        context.Context // ends when the link is cut
	cutUp     context.CancelFunc
}

// An interceptor serves a request in place of the gateway, to which it may pass it on.
type interceptor func(w http.ResponseWriter, r *http.Request, gateway http.Handler)

func newLink(at testCluster, port int, to testCluster) *link {
	l := &link{}
	l.heal()
	proxy := to.proxyTo(to.addr)
	proxy.ErrorLog = log.New(io.Discard, "", 0)
	l.url = at.listen(port, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		l.mu.Lock()
		up, intercept := l.up, l.intercept
		l.mu.Unlock()
		if up.Err() != nil {
			panic(http.ErrAbortHandler)
		}
		ctx, cancel := context.WithCancel(r.Context())
		defer cancel()
		defer context.AfterFunc(up, cancel)()
		w = editedResponse{w, func(p []byte) []byte {
			l.bytes.Add(int64(len(p)))
			return p
		}}
		if intercept == nil {
			proxy.ServeHTTP(w, r.WithContext(ctx))
		} else {
			intercept(w, r.WithContext(ctx), proxy)
		}
	}))
	return l
}

// cut breaks the requests that are under way, and all later ones until heal.
func (l *link) cut() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.cutUp()
}

func (l *link) heal() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.up == nil || l.up.Err() != nil {
		l.up, l.cutUp = context.WithCancel(context.Background())
	}
}

func (l *link) setInterceptor(i interceptor) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.intercept = i
}

// An editedResponse passes each part of a body through a function.
type editedResponse struct {
	http.ResponseWriter
	edit func([]byte) []byte
}

func (e editedResponse) Unwrap() http.ResponseWriter { return e.ResponseWriter }

func (e editedResponse) Write(p []byte) (int, error) {
	_, err := e.ResponseWriter.Write(e.edit(p))
	return len(p), err
}

// refuse sends an error as a gateway does.
func refuse(w http.ResponseWriter, status int, name string) {
	w.Header().Set("Content-Type", "application/problem+json")
	w.WriteHeader(status)
	_, _ = fmt.Fprintf(w, `{"error":%q,"detail":"the gateway says %s","outcome":"none"}`, name, name)
}

// store puts keys in transactions of up to 1,000. The empty value deletes a key.
func (r region) store(keys inprocess.Keys) {
	r.t.Helper()
	now := r.records(commonFolder(keys))
	var changes []changeset.Change
	for key, value := range keys {
		c := changeset.Change{Key: key, Version: now[key].Version, Delete: value == ""}
		if value != "" {
			c.Value = []byte(value)
		}
		changes = append(changes, c)
	}
	for len(changes) > 0 {
		n := min(len(changes), 1000)
		r.send(http.MethodPost, "/apply/", "application/json", changeset.Encode(changes[:n]))
		changes = changes[n:]
	}
}

// commonFolder returns the top-level folder that has all of the keys, or else "".
func commonFolder(keys inprocess.Keys) (folder string) {
	for key := range keys {
		top := key[:strings.Index(key, "/")+1]
		if top == "" || folder != "" && top != folder {
			return ""
		}
		folder = top
	}
	return folder
}

func (r region) fetch(path string) []byte {
	r.t.Helper()
	resp, err := r.http.Get("http://" + r.addr + path)
	if err != nil {
		r.t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		r.t.Fatalf("GET %s: %s: %s (%v)", path, resp.Status, body, err)
	}
	return body
}

// records returns the keys of a folder, with all of a transaction or nothing.
func (r region) records(folder string) map[string]record.Record {
	r.t.Helper()
	all := map[string]record.Record{}
	for line := range strings.Lines(string(r.fetch("/watch/" + folder + "?once"))) {
		if !strings.HasPrefix(line, `{"key`) {
			continue
		}
		rec, err := keyfile.ParseLine([]byte(line))
		if err != nil {
			r.t.Fatal(err)
		}
		all[rec.Key] = rec
	}
	return all
}

func (r region) keys(folder string) inprocess.Keys {
	r.t.Helper()
	keys := inprocess.Keys{}
	for key, rec := range r.records(folder) {
		keys[key] = string(rec.Value)
	}
	return keys
}

func (r region) expectKeys(folder string, want inprocess.Keys) {
	r.t.Helper()
	if got := r.keys(folder); !maps.Equal(got, want) {
		r.t.Fatalf("%s has %d keys, want %d:\n%.300s\nwant\n%.300s", folder, len(got), len(want), fmt.Sprint(got), fmt.Sprint(want))
	}
}

// checkpoint returns the zero checkpoint if a folder has none.
func (r region) checkpoint(folder string) checkpoint.Checkpoint {
	r.t.Helper()
	var list checkpoint.List
	if err := json.Unmarshal(r.fetch("/mirrors"), &list); err != nil {
		r.t.Fatal(err)
	}
	for _, c := range list.Mirrors {
		if c.Folder == folder {
			return c
		}
	}
	return checkpoint.Checkpoint{}
}

// mirror is testCluster.expect for ringkv mirror from the source. It stops a mirror that doesn't end by itself.
func (r *regions) mirror(status int, text string, args ...string) string {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(machine.With(r.t.Context(), r.target.Machine()), inprocess.Patience)
	defer cancel()
	var out, errs strings.Builder
	got := settings.Main("ringkv", "test", append([]string{"mirror", "-from", r.source.url}, args...), &out, &errs,
		func(args []string, out io.Writer) (func(context.Context) error, error) {
			run, err := start(args, out)
			return func(context.Context) error { return run(ctx) }, err
		})
	said := out.String() + r.target.hints() + errs.String()
	if got != status || !strings.Contains(said, text) || ctx.Err() != nil {
		r.t.Fatalf("ringkv mirror %q: status %d (%v), want %d and %q:\n%s", args, got, ctx.Err(), status, text, said)
	}
	return out.String()
}

// await polls until a condition holds.
func (r *regions) await(what string, holds func() bool) {
	r.t.Helper()
	deadline := time.Now().Add(inprocess.Patience)
	for pause := time.Millisecond; !holds(); pause = min(2*pause, time.Second) {
		if time.Now().After(deadline) {
			r.t.Fatalf("waited in vain for %s. The commands have said:\n%s", what, r.target.hints())
		}
		time.Sleep(pause)
	}
}

func (r *regions) awaitEqual(folder string) {
	r.t.Helper()
	want := r.source.keys(folder)
	r.await("an equal copy", func() bool { return maps.Equal(r.target.keys(folder), want) })
}

// awaitHint waits until the commands have printed a text to standard error.
func (r *regions) awaitHint(text string) {
	r.t.Helper()
	said := ""
	r.await(text, func() bool {
		said += r.target.hints()
		return strings.Contains(said, text)
	})
}

// A service is a ringkv mirror in the background.
type service struct {
	r      *regions
	cancel context.CancelFunc
	ended  chan struct{}
	err    error
}

func (r *regions) startMirror(args ...string) *service {
	r.t.Helper()
	run, err := start(append([]string{"mirror", "-from", r.source.url}, args...), io.Discard)
	if err != nil {
		r.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(machine.With(context.Background(), r.target.Machine()))
	s := &service{r: r, cancel: cancel, ended: make(chan struct{})}
	go func() {
		defer close(s.ended)
		s.err = run(ctx)
	}()
	r.t.Cleanup(func() {
		cancel()
		<-s.ended
	})
	return s
}

// stop ends a mirror at once, even within a step. It fails the test if the mirror has ended with an error.
func (s *service) stop() {
	s.r.t.Helper()
	s.cancel()
	<-s.ended
	if s.err != nil {
		s.r.t.Fatalf("the mirror has ended with: %v", s.err)
	}
}

// expectEnd waits until a mirror ends by itself, with a text in its error.
func (s *service) expectEnd(text string) {
	s.r.t.Helper()
	select {
	case <-s.ended:
	case <-time.After(inprocess.Patience):
		s.r.t.Fatalf("the mirror runs on, want an end with %q. It has said:\n%s", text, s.r.target.hints())
	}
	if s.err == nil || !strings.Contains(s.err.Error(), text) {
		s.r.t.Fatalf("the mirror has ended with %v, want %q", s.err, text)
	}
}
