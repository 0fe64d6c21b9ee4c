package consulkv

import (
	"context"
	"net/http"
	"slices"
	"strconv"

	"ringkv/gateway/access"
	"ringkv/gateway/internal/consulapi"
	"ringkv/gateway/internal/folders"
	"ringkv/gateway/record"
	"ringkv/gateway/watch"
	"ringkv/gateway/wire"
)

// This file answers lists from the folder cache. There, each key is an element of a JSON array with
// a comma before it.
var (
	namesFormat = &folders.Format{Append: func(b []byte, name string, _ *record.Record) []byte {
		return appendString(append(b, ','), name)
	}}
	entriesFormat = &folders.Format{Values: true,
		Append: func(b []byte, _ string, rec *record.Record) []byte {
			return appendEntry(append(b, ','), *rec, rec.Known().Index())
		}}
)

// A visibleFolder is the part of a snapshot that one client may read.
type visibleFolder struct {
	snapshot *folders.Snapshot
	may      []access.Verdicts // by chunk; nil for a chunk of which the client may read all
	size     int               // bytes of the encoded keys that the client may read

	hidden         bool // the client may not read some key
	hidesSubfolder bool // a hidden key stands for a subfolder
	omits          bool // some key is left out for -consul-keys
}

// filter finds out which keys of a snapshot the client may read now.
func (s *server) filter(ctx context.Context, q *query, snapshot *folders.Snapshot) (*visibleFolder, error) {
	v := &visibleFolder{snapshot: snapshot, may: make([]access.Verdicts, len(snapshot.Chunks))}
	separator := q.separator()
	_, others := s.pinsBelow(q.key)
	for n, c := range snapshot.Chunks {
		if err := s.checkPins(ctx, q, others, c.Keys); err != nil {
			return nil, err
		}
		may, err := q.client.Which(ctx, access.Read, c.Keys)
		if err != nil {
			return nil, err
		}
		v.size += len(c.Encoded)
		for i, allowed := range may {
			if !allowed {
				_, nested := wire.Subfolder(c.Keys[i], q.key, separator)
				v.hidden, v.hidesSubfolder = true, v.hidesSubfolder || nested
				v.may[n], v.size = may, v.size-len(c.At(i))
			}
		}
		for i := 0; len(q.pins) > 0 && i < len(c.Keys); i++ {
			if q.omits(c.Keys[i]) {
				v.omit(n, i)
			}
		}
	}
	return v, nil
}

// omit leaves out key i of chunk n.
func (v *visibleFolder) omit(n, i int) {
	c := v.snapshot.Chunks[n]
	if v.omits = true; v.may[n] == nil {
		v.may[n] = slices.Repeat(access.Verdicts{true}, len(c.Keys))
	}
	if v.may[n][i] {
		v.may[n][i], v.size = false, v.size-len(c.At(i))
	}
}

// send answers with the keys. If the client may read all, the cached bytes go out as they are.
func (v *visibleFolder) send(w http.ResponseWriter, q *query) error {
	setListMeta(w, q, watch.Summary(v.snapshot.Summary), v.hidden, v.omits)
	if v.snapshot.Unordered {
		markUnordered(w)
	}
	if v.size == 0 || v.hidden || v.omits || q.Has("pretty") {
		return v.sendEach(consulapi.NewList(w, q.key, q.Values))
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Content-Length", strconv.Itoa(v.size+1)) // two brackets, less the first comma
	_, err := w.Write([]byte{'['})
	for n, c := range v.snapshot.Chunks {
		if encoded := c.Encoded; err == nil && n == 0 {
			_, err = w.Write(encoded[1:])
		} else if err == nil {
			_, err = w.Write(encoded)
		}
	}
	if err == nil {
		_, err = w.Write([]byte{']'})
	}
	return err
}

func (v *visibleFolder) sendEach(a *consulapi.List) error {
	for n, c := range v.snapshot.Chunks {
		for i := range c.Keys {
			if !v.may[n].Has(i) {
				continue
			}
			if err := a.Add(c.At(i)[1:]); err != nil {
				return err
			}
		}
	}
	return a.End()
}
