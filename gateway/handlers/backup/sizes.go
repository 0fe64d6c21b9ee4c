package backup

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"strings"
	"time"

	"ringkv/gateway/core/kv"
	"ringkv/hashring/base/keyname"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/usage"
)

const (
	// keepAliveInterval is about the longest that a client receives nothing. Some clients time out
	// after two minutes.
	keepAliveInterval = 10 * time.Second
	// fallbackKeys is how many keys are read with quorum reads where the nodes' sums can't be used,
	// before the sums are tried again.
	fallbackKeys = 16 * kv.PageSize
)

// sizes serves /du: a line for each folder below a prefix. The keys directly in the prefix come
// last, under the name of the prefix.
func (s *server) sizes(w http.ResponseWriter, r *http.Request) error {
	release, err := s.exporting.Hold(r.Context()) // it may cost as much as an export
	if err != nil {
		return err
	}
	defer release()
	e, err := s.newExporter(w, r, nil)
	if err != nil {
		return err
	}
	e.keys = e.keys.Sizes()
	t := &totals{w: w, out: json.NewEncoder(w), own: usage.Folder{Name: e.prefix.Name()}, lastKeepAlive: time.Now()}
	if sums := s.sums.Scan(e.prefix); sums != nil && e.canUseSums() {
		err = e.sum(r.Context(), sums, t)
	} else {
		err = e.eachRecord(r.Context(), t.addRecord)
	}
	if err != nil {
		return err
	}
	return cmp.Or(t.write(t.at), t.write(t.own))
}

// canUseSums reports whether the nodes' sums can answer a request. They can't where they would count old copies of
// Consul's keys. Invalid names are left to eachRecord too, which reports their errors.
func (e *exporter) canUseSums() bool {
	valid := func(name string) bool { return name == "" || keyname.Check(name) == nil }
	return len(e.inConsul) == 0 && valid(e.prefix.Name()) && valid(e.after)
}

// sum adds all keys to t, from the nodes' sums wherever those are valid.
func (e *exporter) sum(ctx context.Context, scan *usage.Scan, t *totals) (err error) {
	for {
		if sums := scan.Next(ctx, e.after); sums != nil {
			e.after, err = sums.Until, t.addSums(sums.Folders)
		} else {
			e.after, err = e.addByReading(ctx, t)
		}
		if e.after == "" || err != nil {
			return err
		}
	}
}

var errFallbackDone = errors.New("enough keys were read")

// addByReading reads up to fallbackKeys keys as an export does. It returns the last one, or the
// empty string if there are no more.
func (e *exporter) addByReading(ctx context.Context, t *totals) (last string, err error) {
	left := fallbackKeys
	err = e.eachRecord(ctx, func(rec record.Record) error {
		if err := t.addRecord(rec); err != nil {
			return err
		}
		if left--; left > 0 {
			return nil
		}
		last = rec.Key
		return errFallbackDone
	})
	if errors.Is(err, errFallbackDone) {
		return last, nil
	}
	return "", err
}

// totals takes sums in the order of their keys, and writes each folder once it is complete.
type totals struct {
	w             http.ResponseWriter
	out           *json.Encoder
	own           usage.Folder // the keys directly in the prefix
	at            usage.Folder // the folder that isn't complete yet
	lastKeepAlive time.Time    // when the client was last sent a space
}

func (t *totals) addRecord(rec record.Record) error {
	t.keepAlive()
	name := t.own.Name
	if slash := strings.IndexByte(rec.Key[len(name):], '/'); slash >= 0 {
		name = rec.Key[:len(name)+slash+1]
	}
	return t.add(usage.Folder{Name: name, Keys: 1, Bytes: int64(rec.Size())})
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

// keepAlive sends a space now and then, since a large folder takes long to add up. JSON allows
// white space before the next line.
func (t *totals) keepAlive() {
	if time.Since(t.lastKeepAlive) > keepAliveInterval {
		t.lastKeepAlive = time.Now()
		_, _ = io.WriteString(t.w, " ")
		_ = http.NewResponseController(t.w).Flush() // if this fails, the client is gone
	}
}
