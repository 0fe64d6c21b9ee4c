package clitest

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
	"ringkv/hashring/base/machine"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/inprocess"
)

// A Region is a cluster, and the link through which the command reaches it.
type Region struct {
	Cluster
	*Link
}

// Regions are two clusters in fake time. The command runs on the network of the target.
type Regions struct {
	T              *testing.T
	Source, Target Region
}

// OneNode has a Consul, which gives each cluster an ID of its own.
var OneNode = inprocess.Options{Nodes: 1, Replicas: 1}

func WithRegions(t *testing.T, body func(t *testing.T, r *Regions)) {
	t.Helper()
	WithRegionsOf(t, OneNode, OneNode, body)
}

func WithRegionsOf(t *testing.T, source, target inprocess.Options, body func(t *testing.T, r *Regions)) {
	t.Helper()
	WithCluster(t, target, func(t *testing.T, c Cluster) {
		r := &Regions{T: t, Target: Region{c, NewLink(c, 9000, c)}}
		r.Source = r.AddRegion(9001, source)
		SetGateway(t, r.Target.URL)
		body(t, r)
	})
}

// AddRegion starts a cluster on a network of its own, to which a port on the command's machine leads.
func (r *Regions) AddRegion(port int, o inprocess.Options) Region {
	cluster := inprocess.New(r.T, o)
	transport := &http.Transport{DialContext: cluster.DialContext, DisableCompression: true}
	c := Cluster{cluster, r.T, r.Target.Hints, cluster.Address(r.T, "g1"), &http.Client{Transport: transport}}
	return Region{c, NewLink(r.Target.Cluster, port, c)}
}

// A Link is a proxy in front of a gateway, which can fail.
type Link struct {
	URL   string
	Bytes atomic.Int64 // in the bodies of responses

	mu        sync.Mutex // guards the fields below
	Intercept Interceptor
	up        context.Context // ends when the link is cut
	cutUp     context.CancelFunc
}

// An Interceptor serves a request in place of the gateway, to which it may pass it on.
type Interceptor func(w http.ResponseWriter, r *http.Request, gateway http.Handler)

func NewLink(at Cluster, port int, to Cluster) *Link {
	l := &Link{}
	l.HealLink()
	proxy := to.ProxyTo(to.Addr)
	proxy.ErrorLog = log.New(io.Discard, "", 0)
	l.URL = at.Listen(port, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		l.mu.Lock()
		up, intercept := l.up, l.Intercept
		l.mu.Unlock()
		if up.Err() != nil {
			panic(http.ErrAbortHandler)
		}
		ctx, cancel := context.WithCancel(r.Context())
		defer cancel()
		defer context.AfterFunc(up, cancel)()
		w = EditedResponse{w, func(p []byte) []byte {
			l.Bytes.Add(int64(len(p)))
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

// CutLink breaks the requests that are under way, and all later ones until heal.
func (l *Link) CutLink() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.cutUp()
}

func (l *Link) HealLink() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.up == nil || l.up.Err() != nil {
		l.up, l.cutUp = context.WithCancel(context.Background())
	}
}

func (l *Link) SetInterceptor(i Interceptor) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.Intercept = i
}

// An EditedResponse passes each part of a body through a function.
type EditedResponse struct {
	http.ResponseWriter
	Edit func([]byte) []byte
}

func (e EditedResponse) Unwrap() http.ResponseWriter { return e.ResponseWriter }

func (e EditedResponse) Write(p []byte) (int, error) {
	_, err := e.ResponseWriter.Write(e.Edit(p))
	return len(p), err
}

// Refuse sends an error as a gateway does.
func Refuse(w http.ResponseWriter, status int, name string) {
	w.Header().Set("Content-Type", "application/problem+json")
	w.WriteHeader(status)
	_, _ = fmt.Fprintf(w, `{"error":%q,"detail":"the gateway says %s","outcome":"none"}`, name, name)
}

// Store puts keys in transactions of up to 1,000. The empty value deletes a key.
func (r Region) Store(keys inprocess.Keys) {
	r.T.Helper()
	now := r.Records(commonFolder(keys))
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
		r.Send(http.MethodPost, "/apply/", "application/json", changeset.Encode(changes[:n]))
		changes = changes[n:]
	}
}

// commonFolder returns the top-level folder that has all of the keys, or else "".
func commonFolder(keys inprocess.Keys) (folder string) {
	for key := range keys {
		top := key[:strings.Index(key, "/")+1]
		if top == "" || (folder != "" && top != folder) {
			return ""
		}
		folder = top
	}
	return folder
}

func (r Region) Fetch(path string) []byte {
	r.T.Helper()
	resp, err := r.HTTP.Get("http://" + r.Addr + path)
	if err != nil {
		r.T.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		r.T.Fatalf("GET %s: %s: %s (%v)", path, resp.Status, body, err)
	}
	return body
}

// Records returns the keys of a folder, with all of a transaction or nothing.
func (r Region) Records(folder string) map[string]record.Record {
	r.T.Helper()
	all := map[string]record.Record{}
	for line := range strings.Lines(string(r.Fetch("/watch/" + folder + "?once"))) {
		if !strings.HasPrefix(line, `{"key`) {
			continue
		}
		rec, err := keyfile.ParseLine([]byte(line))
		if err != nil {
			r.T.Fatal(err)
		}
		all[rec.Key] = rec
	}
	return all
}

func (r Region) Keys(folder string) inprocess.Keys {
	r.T.Helper()
	keys := inprocess.Keys{}
	for key, rec := range r.Records(folder) {
		keys[key] = string(rec.Value)
	}
	return keys
}

func (r Region) ExpectKeys(folder string, want inprocess.Keys) {
	r.T.Helper()
	if got := r.Keys(folder); !maps.Equal(got, want) {
		r.T.Fatalf("%s has %d keys, want %d:\n%.300s\nwant\n%.300s", folder, len(got), len(want), fmt.Sprint(got), fmt.Sprint(want))
	}
}

// Checkpoint returns the zero checkpoint if a folder has none.
func (r Region) Checkpoint(folder string) checkpoint.Checkpoint {
	r.T.Helper()
	var list checkpoint.List
	if err := json.Unmarshal(r.Fetch("/mirrors"), &list); err != nil {
		r.T.Fatal(err)
	}
	for _, c := range list.Mirrors {
		if c.Folder == folder {
			return c
		}
	}
	return checkpoint.Checkpoint{}
}

// Mirror is Cluster.expect for ringkv mirror from the source. It stops a mirror that doesn't end by itself.
func (r *Regions) Mirror(status int, text string, args ...string) string {
	r.T.Helper()
	ctx, cancel := context.WithTimeout(machine.With(r.T.Context(), r.Target.Machine()), inprocess.Patience)
	defer cancel()
	var out, errs strings.Builder
	got := ExitStatus(ctx, ProgramOf(r.T), append([]string{"mirror", "-from", r.Source.URL}, args...), &out, &errs)
	said := out.String() + r.Target.Hints() + errs.String()
	if got != status || !strings.Contains(said, text) || ctx.Err() != nil {
		r.T.Fatalf("ringkv mirror %q: status %d (%v), want %d and %q:\n%s", args, got, ctx.Err(), status, text, said)
	}
	return out.String()
}

// Await polls until a condition holds.
func (r *Regions) Await(what string, holds func() bool) {
	r.T.Helper()
	deadline := time.Now().Add(inprocess.Patience)
	for pause := time.Millisecond; !holds(); pause = min(2*pause, time.Second) {
		if time.Now().After(deadline) {
			r.T.Fatalf("waited in vain for %s. The commands have said:\n%s", what, r.Target.Hints())
		}
		time.Sleep(pause)
	}
}

func (r *Regions) AwaitEqual(folder string) {
	r.T.Helper()
	want := r.Source.Keys(folder)
	r.Await("an equal copy", func() bool { return maps.Equal(r.Target.Keys(folder), want) })
}

// AwaitHint waits until the commands have printed a text to standard error.
func (r *Regions) AwaitHint(text string) {
	r.T.Helper()
	said := ""
	r.Await(text, func() bool {
		said += r.Target.Hints()
		return strings.Contains(said, text)
	})
}

// A Service is a ringkv mirror in the background.
type Service struct {
	r      *Regions
	cancel context.CancelFunc
	ended  chan struct{}
	err    error
}

func (r *Regions) StartMirror(args ...string) *Service {
	r.T.Helper()
	run, err := Start(r.T, append([]string{"mirror", "-from", r.Source.URL}, args...), io.Discard)
	if err != nil {
		r.T.Fatal(err)
	}
	ctx, cancel := context.WithCancel(machine.With(context.Background(), r.Target.Machine()))
	s := &Service{r: r, cancel: cancel, ended: make(chan struct{})}
	go func() {
		defer close(s.ended)
		s.err = run(ctx)
	}()
	r.T.Cleanup(func() {
		cancel()
		<-s.ended
	})
	return s
}

// Stop ends a mirror at once, even within a step. It fails the test if the mirror has ended with an error.
func (s *Service) Stop() {
	s.r.T.Helper()
	s.cancel()
	<-s.ended
	if s.err != nil {
		s.r.T.Fatalf("the mirror has ended with: %v", s.err)
	}
}

// ExpectEnd waits until a mirror ends by itself, with a text in its error.
func (s *Service) ExpectEnd(text string) {
	s.r.T.Helper()
	select {
	case <-s.ended:
	case <-time.After(inprocess.Patience):
		s.r.T.Fatalf("the mirror runs on, want an end with %q. It has said:\n%s", text, s.r.Target.Hints())
	}
	if s.err == nil || !strings.Contains(s.err.Error(), text) {
		s.r.T.Fatalf("the mirror has ended with %v, want %q", s.err, text)
	}
}

// BackUp stores keys in the source, and returns the place of its backup.
func (r *Regions) BackUp(keys inprocess.Keys) string {
	r.Source.Store(keys)
	r.Source.OutwaitSkew()
	place := r.T.TempDir()
	r.Target.Expect(0, "", "backup", "-gateway", r.Source.URL, place)
	return place
}

// Nodes name the keys of a small deletion in their change feeds. A large one ends the feeds.
const SmallDeletion, LargeDeletion = 40, 4200

const (
	BulkValueBytes = 512 << 10
	// BulkKeys large values fill the first chunk, and one more.
	BulkKeys = 34
)

func (r *Regions) ExpectEqual() {
	r.T.Helper()
	r.Target.ExpectKeys("app/", r.Source.Keys("app/"))
	if r.Target.Checkpoint("app/").Partial {
		r.T.Error("the checkpoint is partial")
	}
}
