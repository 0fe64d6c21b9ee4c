// Package top finds the keys, folders and clients that make a gateway's load.
//
//	request ──► Sketch: a uniform sample of each second ──► Report of ten seconds ──► Merge ──► Readable
//
// The sketch is a reservoir sample. It counts exactly up to sampleSize requests a second, and estimates above
// that. Its size and its accuracy don't depend on how many distinct keys or clients there are.
//
// The package doesn't ask other gateways: see gateway/server/top.go.
//
// Start reading at Sketch.Count. subject.go says what a request is about, and report.go adds up the samples.
package top

import (
	"context"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"
	"unique"

	consul "github.com/hashicorp/consul/api"
	"golang.org/x/sync/semaphore"

	"ringkv/gateway/httpapi"
	"ringkv/hashring/base/keyname"
	"ringkv/hashring/base/limits/clients"
)

const (
	window = 10 // seconds that a Report covers
	// sampleSize is how many requests of each second are kept. For a key with 2 % of a gateway's requests, the
	// standard error of the rate is at most 7 %. It is 2 % for one request in five, and 22 % for one in 500.
	sampleSize = 1024

	maxText  = 128 // bytes that are kept of a user agent or a token's description
	maxToken = 512 // bytes; Consul's have 36
)

// Options are the dependencies of a Sketch.
type Options struct {
	Gateway string // the gateway's ID
	// Describe is consulacl.Control.Describe.
	Describe func(ctx context.Context, token string) (accessor, description string, err error)
	Clients  *clients.Table // for the holders of a Report; may be nil
}

// A Sketch samples the requests of one gateway. It is safe for concurrent use.
type Sketch struct {
	Options
	random       func(n uint64) uint64
	descriptions descriptions

	now atomic.Uint64 // seconds since Run began
	// seconds is a ring of the window, the present second, and a spare one that can be cleared during a Report.
	seconds [window + 2]reservoir
}

// A reservoir is a uniform sample of one second's requests (Vitter's algorithm R).
type reservoir struct {
	seen atomic.Uint64

	mu      sync.Mutex // guards samples; a request that isn't sampled doesn't take it
	samples []sample
}

// A sample is a request, or an operation of a transaction.
type sample struct {
	name   []byte // the sample owns it, and its successor in the slot uses it again
	kind   kind
	write  bool
	isPart bool // an operation, whose request is counted separately
	bytes  int64
	client unique.Handle[client]
}

// A client is the sender of requests. Package unique clones its strings, and keeps one copy for all samples.
// The token stays in memory until the sample's reservoir is cleared, about twelve seconds, and is never printed.
type client struct {
	address, userAgent string
	token              unique.Handle[string] // a pointer, so that no formatting of a client shows the secret
}

// New returns an empty Sketch. Its time stands still until Run is called.
func New(o Options) *Sketch {
	return &Sketch{Options: o, random: rand.Uint64N, descriptions: descriptions{turn: semaphore.NewWeighted(1)}}
}

// Run moves the window each second, until ctx is done.
func (s *Sketch) Run(ctx context.Context) error {
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
			s.second(s.now.Load() + 1).clear()
			s.now.Add(1)
		}
	}
}

func (s *Sketch) second(n uint64) *reservoir { return &s.seconds[n%uint64(len(s.seconds))] }

// Count counts a request if it is about keys. It allocates only while the reservoirs grow, and for a new client.
func (s *Sketch) Count(e httpapi.Exchange) {
	subjectOf := subjectFinder(e.Route)
	if subjectOf == nil {
		return
	}
	if r, slot := s.draw(); slot < sampleSize {
		r.store(slot, e.Request, subjectOf(e), sample{write: isWrite(e), bytes: bytesOf(e)})
	}
}

// CountOperations counts the keys of a transaction. Count counts its request.
func (s *Sketch) CountOperations(req *http.Request, ops consul.TxnOps) {
	for _, op := range ops {
		if op.KV == nil {
			continue
		}
		if r, slot := s.draw(); slot < sampleSize {
			about, write := operationOf(op.KV)
			r.store(slot, req, about, sample{write: write, isPart: true, bytes: int64(len(op.KV.Value))})
		}
	}
}

// draw counts a request in the present second, and returns its slot there. It is sampled if that is below sampleSize.
func (s *Sketch) draw() (_ *reservoir, slot uint64) {
	r := s.second(s.now.Load())
	seen := r.seen.Add(1)
	if seen <= sampleSize {
		return r, seen - 1
	}
	return r, s.random(seen)
}

// store completes a sample with its subject and its client, and keeps it.
func (r *reservoir) store(slot uint64, req *http.Request, about subject, s sample) {
	if len(about.name) > keyname.MaxLen {
		about = subject{}
	}
	token := httpapi.TokenOf(req)
	if len(token) > maxToken {
		token = ""
	}
	s.kind = about.kind
	s.client = unique.Make(client{httpapi.ClientAddress(req), clip(httpapi.HeaderUserAgent.In(req.Header)), unique.Make(token)})
	r.mu.Lock()
	defer r.mu.Unlock()
	if n := len(r.samples); n < sampleSize { // concurrent requests may arrive in another order than they drew
		r.samples, slot = slices.Grow(r.samples, 1)[:n+1], uint64(n)
	}
	s.name = append(r.samples[slot].name[:0], about.name...)
	r.samples[slot] = s
}

// clear empties the reservoir, and lets go of its clients' tokens. It keeps the memory of the names.
func (r *reservoir) clear() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range r.samples {
		r.samples[i].client = unique.Handle[client]{}
	}
	r.samples = r.samples[:0]
	r.seen.Store(0)
}

// each calls f with each sample of the window, and the number of requests that it stands for.
func (s *Sketch) each(f func(_ *sample, weight float64)) {
	present := s.now.Load() + uint64(len(s.seconds)) // one more round, so that the subtraction can't wrap
	for ago := range uint64(window) {
		r := s.second(present - 1 - ago)
		r.mu.Lock()
		for i := range r.samples {
			f(&r.samples[i], float64(r.seen.Load())/float64(len(r.samples)))
		}
		r.mu.Unlock()
	}
}

func clip(text string) string { return text[:min(len(text), maxText)] }
