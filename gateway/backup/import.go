package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"golang.org/x/sync/errgroup"

	"ringkv/gateway/access"
	"ringkv/gateway/coordinator"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/keyfile"
	"ringkv/gateway/record"
)

const (
	atOnce = 64 // keys of one request that are written at a time
	// goneCheck is after how many lines an import looks whether its client has gone. A short one is
	// done anyway: its client may have closed only its own half of the connection.
	goneCheck = 256
)

// imports stores the keys of some lines. Keys that are there already are left alone, unless the
// request has the parameter replace. So it does no harm to send the lines again.
//
// The first line with an error ends it. All lines before that one are done.
func (s *server) imports(w http.ResponseWriter, r *http.Request) error {
	replace, err := isSet(r.URL.Query(), "replace")
	if err != nil {
		return err
	}
	// In base64, or with all bytes escaped, a value takes up to twice its size.
	most := min(2*s.values.MaxValue+64<<10, s.values.MaxInflight)
	body, err := s.values.Read(w, r, most)
	defer s.values.Give(len(body))
	if p, ok := err.(*httpapi.Problem); ok && p.Outcome == httpapi.ValueTooLarge {
		return fail(httpapi.ValueTooLarge, fmt.Sprintf("this is more than %d bytes: send fewer lines "+
			"at once, as `ringkv import` does. For one line, raise -max-value or -max-inflight", most))
	}
	if err != nil {
		return err
	}
	decoded := min(len(body), int(s.values.MaxInflight)-len(body))
	if err := s.values.Take(decoded); err != nil {
		return err
	}
	defer s.values.Give(decoded)
	b := batch{server: s, replace: replace}
	if b.client, err = s.router.Client(r); err != nil {
		return err
	}
	if err := s.importing.Enter(r.Context(), 1); err != nil {
		return err
	}
	defer s.importing.Leave(1)
	b.store(r.Context(), body)
	counts := b.counts()
	if b.err != nil {
		p := *httpapi.ProblemOf(b.err)
		p.Key, p.Members = b.key, fmt.Sprintf(`,"line":%d`, b.line)+counts
		return &p
	}
	return httpapi.RawJSON(w, http.StatusOK, []byte(`{"success":true`+counts+"}\n"))
}

// isSet reads a parameter that is true if it stands alone.
func isSet(query url.Values, name string) (bool, error) {
	if !query.Has(name) || query.Get(name) == "" {
		return query.Has(name), nil
	}
	set, err := strconv.ParseBool(query.Get(name))
	if err != nil {
		return false, fail(httpapi.BadRequest, name+" is true or false")
	}
	return set, nil
}

// A batch is the lines of one request, and what became of them.
type batch struct {
	*server
	client  access.Client
	replace bool
	ends    []end       // of each line
	met     atomic.Bool // some key had a value already

	mu   sync.Mutex // guards what follows
	line int        // the first that failed, counted from 1
	key  string
	err  error
}

// An end is what became of a line.
type end uint8

const (
	none    end = iota // it is empty, or not done
	stored             // the key has the line's value
	kept               // the key had a value already
	expired            // the value has no more time to live
)

// counts returns JSON for how the lines ended. If one failed, those before it count.
func (b *batch) counts() string {
	if b.err != nil {
		b.ends = b.ends[:b.line-1]
	}
	var n [expired + 1]int
	for _, e := range b.ends {
		n[e]++
	}
	return fmt.Sprintf(`,"stored":%d,"kept":%d,"expired":%d`, n[stored], n[kept], n[expired])
}

// store stores the lines, up to the first that has an error.
func (b *batch) store(ctx context.Context, lines []byte) {
	b.ends = make([]end, bytes.Count(lines, []byte{'\n'})+1)
	var writes errgroup.Group
	writes.SetLimit(atOnce)
	together := 1 // lines whose keys Consul is asked about at once
	if !b.client.Free() {
		together = access.AtOnce
	}
	var ready []parsed
	n := 0
	for line := range bytes.Lines(lines) {
		n++
		if len(bytes.TrimSpace(line)) == 0 {
			continue
		}
		rec, err := b.parse(line)
		if err == nil && n%goneCheck == 0 && ctx.Err() != nil { // quick writes wouldn't notice
			err = errGone
		}
		if err != nil {
			b.fail(n, rec.Key, err)
		}
		if b.failed(n) {
			break
		}
		if ready = append(ready, parsed{n, rec}); len(ready) == together {
			b.begin(ctx, &writes, ready)
			ready = ready[:0]
		}
	}
	b.begin(ctx, &writes, ready)
	_ = writes.Wait() // none of them has an error
}

var errGone = fail(httpapi.BadRequest, "the client has closed the connection: keep it open until "+
	"the answer has come")

// A parsed line waits to be written.
type parsed struct {
	line int
	record.Record
}

// begin begins to write some lines, up to the first key that the client may not write.
func (b *batch) begin(ctx context.Context, writes *errgroup.Group, lines []parsed) {
	keys := make([]string, len(lines))
	for i, l := range lines {
		keys[i] = l.Key
	}
	may, err := b.client.Which(ctx, access.Write, keys)
	for i, l := range lines {
		if err == nil && !may.Has(i) {
			err = b.client.Lacks(access.Write, l.Key)
		}
		if err != nil {
			b.fail(l.line, l.Key, err)
		}
		if b.failed(l.line) {
			return
		}
		writes.Go(func() error {
			var err error
			if b.ends[l.line-1], err = b.write(ctx, l.Record); err != nil {
				b.fail(l.line, l.Key, err)
			}
			return nil
		})
	}
}

// fail notes the error of a line, if it is the first that has one.
func (b *batch) fail(line int, key string, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.err == nil || line < b.line {
		b.line, b.key, b.err = line, key, err
	}
}

// failed reports whether a line has failed, if it is this one or comes before it.
func (b *batch) failed(line int) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.err != nil && b.line <= line
}

// parse returns the record of a line, if it may be stored.
func (b *batch) parse(line []byte) (rec record.Record, err error) {
	if rec, err = keyfile.ParseLine(line); err != nil {
		return rec, fail(httpapi.BadRequest, err.Error())
	}
	switch { // /v1/txn takes keys that /kv/ doesn't
	case len(rec.Key) > httpapi.MaxKey:
		return record.Record{}, fail(httpapi.KeyTooLong, "a key has at most 1024 bytes")
	case !utf8.ValidString(rec.Key):
		return record.Record{}, fail(httpapi.BadKey, "a key is valid UTF-8")
	case b.inConsul(rec.Key):
		return rec, fail(httpapi.NotSupported, "this key is kept in Consul: see -consul-keys. "+
			"Import it with consul kv import, and leave it out here")
	case int64(len(rec.Value)) > b.values.MaxValue:
		return rec, fail(httpapi.ValueTooLarge, fmt.Sprintf(
			"the value has %d bytes, and this server takes %d: see -max-value",
			len(rec.Value), b.values.MaxValue))
	}
	if rec.Type != "" {
		rec.Type, err = httpapi.ValueType(http.Header{"Content-Type": {rec.Type}})
	}
	rec.Version = record.Version{}
	return rec, err
}

// write stores a record, and says how that ended.
func (b *batch) write(ctx context.Context, rec record.Record) (end, error) {
	if rec.Expires != 0 && rec.Expires <= time.Now().Unix() {
		return expired, nil
	}
	if b.replace {
		_, err := b.keys.Put(ctx, rec)
		return stored, err
	}
	if b.met.Load() { // the next one may have, too, and a read costs less than a failed condition
		if held, err := b.keys.Get(ctx, rec.Key, coordinator.ReadOptions{}); held.Exists() {
			return kept, err
		}
	}
	_, err := b.keys.PutIf(ctx, rec, absent)
	if errors.Is(err, coordinator.ErrPreconditionFailed) {
		b.met.Store(true)
		return kept, nil
	}
	return stored, err
}

func absent(present record.Record) bool { return !present.Exists() }
