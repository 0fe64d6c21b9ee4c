// Package readers tracks the clients of blocking queries and streams, so that /readers can show who
// watches a key and whether they have its newest value. A client of Consul's KV waits for the next change,
// and comes back as soon as it has it. So a gateway knows all watchers that it serves.
//
//	client waits ──► answered ──► it comes back within Linger: the same reader
//	                         └──► it doesn't: forgotten
//
// The package only keeps the records of one gateway. It doesn't wait for changes (see package
// watch), and doesn't collect the readers of other gateways (see gateway/server/readers.go).
//
// Start reading at Wait.
package readers

import (
	"net"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	// Linger is how long a reader is remembered that was answered and doesn't wait again.
	Linger  = time.Minute
	maxIdle = 8192 // bounds such idle readers; further ones show only while they wait
)

// A Reader is a client that waits for changes of a key, or of all keys with a prefix.
type Reader struct {
	Client string    // host:port
	Key    string    // the watched key or prefix
	Prefix bool      // Key is a prefix
	Since  time.Time // when it first waited
	Index  uint64    // the index that the client was last sent, or already had
	Waits  bool      // false if it was answered, and hasn't asked again yet
	// InRollout says that a rollout has reached the client's machine, so that it sees planned values.
	InRollout bool

	answered time.Time
}

// A place is where a reader that comes back is looked for. Its next request may come over another
// connection.
type place struct {
	host, key string
	prefix    bool
}

// Readers are those of one gateway. The zero value has none. It is safe for concurrent use.
type Readers struct {
	mu    sync.Mutex // guards the rest, readers included
	waits map[*Reader]struct{}
	idle  map[place][]*Reader // readers between two queries, the most recently answered last
	idles int
	swept time.Time // when expired idle readers were last removed
}

// Wait notes that a client waits until key has another index. Call the result with the index that the
// client is sent, or with 0 if it gets an error. Then it is forgotten.
func (r *Readers) Wait(client, key string, prefix bool, index uint64) (answered func(index uint64)) {
	return r.wait(client, key, prefix, index, false)
}

// WaitInRollout is Wait for a client that a rollout has reached.
func (r *Readers) WaitInRollout(client, key string, prefix bool, index uint64) (answered func(index uint64)) {
	return r.wait(client, key, prefix, index, true)
}

func (r *Readers) wait(client, key string, prefix bool, index uint64, inRollout bool) func(index uint64) {
	host, _, _ := net.SplitHostPort(client)
	at := place{host, key, prefix}
	r.mu.Lock()
	defer r.mu.Unlock()
	reader := r.backLocked(at)
	if reader == nil {
		reader = &Reader{Key: key, Prefix: prefix, Since: time.Now()}
	}
	reader.Client, reader.Index, reader.Waits, reader.InRollout = client, index, true, inRollout
	r.addLocked(reader)
	return func(index uint64) {
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.waits, reader)
		if index == 0 {
			return
		}
		reader.Index, reader.Waits, reader.answered = index, false, time.Now()
		if r.idles >= maxIdle && time.Since(r.swept) > time.Second {
			r.forgetLocked()
		}
		if r.idles < maxIdle {
			r.idle[at] = append(r.idle[at], reader)
			r.idles++
		}
	}
}

// Stream notes that a client has a stream of a folder or a key. Call the result with the index of each state that the
// client is sent, and with 0 at the end.
func (r *Readers) Stream(client, name string) (sent func(index uint64)) {
	isFolder := name == "" || strings.HasSuffix(name, "/")
	reader := &Reader{Client: client, Key: name, Prefix: isFolder, Since: time.Now(), Waits: true}
	return func(index uint64) {
		r.mu.Lock()
		defer r.mu.Unlock()
		if index == 0 {
			delete(r.waits, reader)
		} else if reader.Index == 0 {
			r.addLocked(reader)
		}
		reader.Index = index
	}
}

// Waiting returns the number of blocking queries and streams that are open.
func (r *Readers) Waiting() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.waits)
}

func (r *Readers) addLocked(reader *Reader) {
	if r.waits == nil {
		r.waits, r.idle = map[*Reader]struct{}{}, map[place][]*Reader{}
	}
	r.waits[reader] = struct{}{}
}

// backLocked returns the reader that has come back to a place, nil if none was there.
func (r *Readers) backLocked(at place) *Reader {
	there := r.idle[at]
	if len(there) == 0 {
		return nil
	}
	last := len(there) - 1
	reader := there[last]
	r.idles--
	if r.idle[at] = there[:last]; last == 0 {
		delete(r.idle, at)
	}
	if time.Since(reader.answered) > Linger {
		return nil
	}
	return reader
}

// forgetLocked forgets readers that haven't come back.
func (r *Readers) forgetLocked() {
	r.idles, r.swept = 0, time.Now()
	for at, there := range r.idle {
		there = slices.DeleteFunc(there, func(reader *Reader) bool {
			return time.Since(reader.answered) > Linger
		})
		if r.idles += len(there); len(there) == 0 {
			delete(r.idle, at)
		} else {
			r.idle[at] = there
		}
	}
}

// Of returns the readers of a key, those of folders and other prefixes that it lies in included. The
// one that reads for longest comes first.
func (r *Readers) Of(key string) (found []Reader) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.forgetLocked()
	add := func(reader *Reader) {
		if reader.Key == key || (reader.Prefix && strings.HasPrefix(key, reader.Key)) {
			found = append(found, *reader)
		}
	}
	for reader := range r.waits {
		add(reader)
	}
	for _, there := range r.idle {
		for _, reader := range there {
			add(reader)
		}
	}
	slices.SortFunc(found, func(a, b Reader) int { return a.Since.Compare(b.Since) })
	return found
}
