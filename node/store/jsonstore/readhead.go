package jsonstore

import (
	"strings"

	"ringkv/hashring/protocol/record"
	"ringkv/node/store"
	"ringkv/node/store/disk"
	"ringkv/node/store/jsonstore/internal/jsonl"
	"ringkv/node/store/jsonstore/internal/keydir"
)

// headBytes is room for all that stands before the value in a line, unless key and type are long and full of escapes.
const headBytes = 2 << 10

// GetWithoutValue implements store.Store.
func (s *Store) GetWithoutValue(key string) (record.Record, bool) {
	return s.getWithoutValue(mayWait, key)
}

func (s *Store) getWithoutValue(mode readMode, key string) (record.Record, bool) {
	e, found := s.index.Get(key)
	if !found || e.Damaged() || s.closed.Load() {
		return record.Record{}, false
	}
	return s.readHead(mode, store.Listed{Key: key, Head: e.Head(), ValueSize: s.index.ValueSize(key), SkipValue: true}, e.Location)
}

// readHead reads a record without its value, if the caller allows that and the line is long enough to gain by it. The
// head of a line has a checksum of its own. If ok is false, the caller reads the whole line, which also reports damage.
func (s *Store) readHead(mode readMode, k store.Listed, at keydir.Location) (rec record.Record, ok bool) {
	if !k.SkipValue || k.ValueSize <= 2*headBytes {
		return rec, false
	}
	seg, raw := s.readable(at.Seg), make([]byte, headBytes)
	if text := s.last.get(at); text != nil {
		copy(raw, text)
	} else if seg == nil || disk.ReadFull(mode.reader(seg), raw, int64(at.Off)) != nil {
		return rec, false
	}
	l := jsonl.Decode(raw)
	if !l.HeadOK || l.Kind != jsonl.KindRecord || l.Key != k.Key || l.Version != k.Version {
		return rec, false
	}
	rec = l.Record
	rec.Key, rec.Type, rec.Omitted = k.Key, strings.Clone(rec.Type), uint32(k.ValueSize)
	return rec, true
}
