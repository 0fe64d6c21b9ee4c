package backup

import (
	"cmp"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"
	"unicode/utf8"

	"ringkv/gateway/httpapi"
	"ringkv/gateway/record"
	"ringkv/gateway/usage"
)

// Folder is a line of /du.
//
// Deprecated: Use usage.Folder, which a client can import without linking the HTTP server.
type Folder = usage.Folder

const (
	// quiet is for how long a client hears nothing, about. Some give up after two minutes.
	quiet = 10 * time.Second
	// slowKeys is how many keys are read where the nodes' sums don't count, before those are tried
	// again.
	slowKeys = 16 * pageSize
)

// sizes answers with a line for each folder behind a prefix. Keys that lie there themselves come
// last, under the name of the prefix.
func (s *server) sizes(w http.ResponseWriter, r *http.Request) error {
	if err := s.exporting.Enter(r.Context(), 1); err != nil { // it may cost as much as an export
		return err
	}
	defer s.exporting.Leave(1)
	prefix := r.URL.Query().Get("prefix")
	t := &totals{w: w, out: json.NewEncoder(w), own: usage.Folder{Name: prefix}, heard: time.Now()}
	var err error
	if s.maySum(r) {
		err = s.sum(w, r, t)
	} else {
		err = s.all(w, r, t.addRecord)
	}
	if err != nil {
		return err
	}
	return cmp.Or(t.write(t.at), t.write(t.own))
}

// maySum reports whether the nodes' sums can answer a request. They can't for a client with a
// token, whose rights are checked key by key. Requests that aren't valid are left to all, too.
func (s *server) maySum(r *http.Request) bool {
	q, err := url.ParseQuery(r.URL.RawQuery)
	if s.usage == nil || err != nil || !r.ProtoAtLeast(1, 1) {
		return false
	}
	for _, key := range []string{q.Get("prefix"), q.Get("after")} {
		if len(key) > httpapi.MaxKey || !utf8.ValidString(key) {
			return false
		}
	}
	client, err := s.router.Client(r)
	return err == nil && client.Free()
}

// sum adds all keys to t, by the nodes' sums wherever these count.
func (s *server) sum(w http.ResponseWriter, r *http.Request, t *totals) (err error) {
	w.Header().Set("Content-Type", "application/x-ndjson")
	w.Header().Set("Cache-Control", "no-store")
	scan := s.usage.Scan(t.own.Name)
	for after := r.URL.Query().Get("after"); ; {
		if sums := scan.Next(r.Context(), after); sums != nil {
			after, err = sums.Until, t.addSums(sums.Folders)
		} else {
			after, err = s.addSlowly(w, r, t, after)
		}
		if after == "" || err != nil {
			return err
		}
	}
}

var errEnough = errors.New("enough keys were read")

// addSlowly reads some keys as an export does. It returns the last one, empty if there are no more.
func (s *server) addSlowly(w http.ResponseWriter, r *http.Request, t *totals, after string) (
	last string, err error,
) {
	rest := r.Clone(r.Context())
	rest.URL.RawQuery = url.Values{"prefix": {t.own.Name}, "after": {after}}.Encode()
	left := slowKeys
	err = s.all(w, rest, func(rec record.Record) error {
		if err := t.addRecord(rec); err != nil {
			return err
		}
		if left--; left > 0 {
			return nil
		}
		last = rec.Key
		return errEnough
	})
	if errors.Is(err, errEnough) {
		return last, nil
	}
	return "", err
}

// totals takes sums in the order of their keys, and writes each folder once it is complete.
type totals struct {
	w     http.ResponseWriter
	out   *json.Encoder
	own   usage.Folder // the keys that lie in the prefix itself
	at    usage.Folder // the folder that isn't complete yet
	heard time.Time    // when the client last got a space
}

func (t *totals) addRecord(rec record.Record) error {
	t.keepAlive()
	name := t.own.Name
	if slash := strings.IndexByte(rec.Key[len(name):], '/'); slash >= 0 {
		name = rec.Key[:len(name)+slash+1]
	}
	return t.add(usage.Folder{Name: name, Keys: 1, Bytes: int64(len(rec.Value))})
}

func (t *totals) addSums(folders []usage.Folder) error {
	t.keepAlive()
	for _, f := range folders {
		if err := t.add(f); err != nil {
			return err
		}
	}
	return nil
}

func (t *totals) add(f usage.Folder) (err error) {
	sum := &t.at
	if f.Name == t.own.Name {
		sum = &t.own
	} else if f.Name != t.at.Name {
		err, t.at = t.write(t.at), usage.Folder{Name: f.Name}
	}
	sum.Keys += f.Keys
	sum.Bytes += f.Bytes
	return err
}

func (t *totals) write(f usage.Folder) error {
	if f.Keys == 0 {
		return nil
	}
	return t.out.Encode(f)
}

// keepAlive sends a space now and then, which JSON may begin with: a large folder takes long.
func (t *totals) keepAlive() {
	if time.Since(t.heard) > quiet {
		t.heard = time.Now()
		_, _ = io.WriteString(t.w, " ")
		_ = http.NewResponseController(t.w).Flush() // if this fails, the client is gone
	}
}
