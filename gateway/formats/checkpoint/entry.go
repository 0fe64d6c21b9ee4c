package checkpoint

import (
	"encoding/binary"
	"fmt"
	"net/url"
	"strings"

	"github.com/cespare/xxhash/v2"

	"ringkv/hashring/protocol/record"
)

// This file has what a mirror reads of the keys that it is about to change. The values stay in the gateway:
//
//	GET /mirrors/app/?stem=db/&name=host&name=port   returns the Entry of app/db/host, and that of app/db/port

// An Entry describes one key of a copy. It has only a Key if that has no value.
type Entry struct {
	Key     string         `json:"key"`
	Version record.Version `json:"version,omitzero"`
	Hash    uint64         `json:"hash,omitzero,string"` // see HashOf
	Expires int64          `json:"expires,omitzero"`     // in Unix seconds; 0 for never
	Bytes   int32          `json:"bytes,omitzero"`       // the size of the value
	Locked  bool           `json:"locked,omitzero"`
}

// Entries is the response to a LookUp.
type Entries struct {
	Keys []Entry `json:"keys"` // in the order of the names
}

// EntryOf returns the Entry of a record that has a value.
func EntryOf(rec record.Record) Entry {
	return Entry{Key: rec.Key, Version: rec.Known(), Hash: HashOf(rec), Expires: rec.Expires, Bytes: int32(len(rec.Value)),
		Locked: rec.Holder() != ""}
}

// HashOf returns the hash of all that a mirror copies of a record, which is never 0. Checkpoint.Digest is a sum of these
// hashes, so another function needs another Format. Mirrors and gateways of two releases must agree on it, too.
func HashOf(rec record.Record) uint64 {
	header := make([]byte, 0, 256)
	for _, number := range []uint64{uint64(len(rec.Key)), uint64(len(rec.Type)), rec.Flags, uint64(rec.Expires)} {
		header = binary.BigEndian.AppendUint64(header, number)
	}
	header = append(append(header, rec.Key...), rec.Type...)
	hash := xxhash.New()
	_, _ = hash.Write(header) // never fails
	_, _ = hash.Write(rec.Value)
	return hash.Sum64() | 1
}

const (
	// MaxNames bounds the keys of a LookUp. A gateway takes 128 parameters.
	MaxNames = 120
	// maxLookUpBytes bounds the URL of a LookUp of several keys. Proxies usually take 8 KiB.
	maxLookUpBytes = 7000
)

// A LookUp asks for the Entries of some keys of a folder. Each key is the folder, the Stem, and one of the Names.
type LookUp struct {
	Stem  string
	Names []string
}

// NewLookUp returns the LookUp of as many of the sorted keys of a folder as fit into a URL, and at least of the first.
func NewLookUp(folder string, keys []string) LookUp {
	keys = keys[:min(len(keys), MaxNames)]
	common := keys[0]
	for !strings.HasPrefix(keys[len(keys)-1], common) {
		common = common[:len(common)-1]
	}
	l := LookUp{Stem: common[len(folder):]}
	bytes := len(url.QueryEscape(common))
	for _, key := range keys {
		name := key[len(common):]
		bytes += len("&name=") + len(url.QueryEscape(name))
		if bytes > maxLookUpBytes && len(l.Names) > 0 {
			break
		}
		l.Names = append(l.Names, name)
	}
	return l
}

// Keys returns the full names of the keys.
func (l LookUp) Keys(folder string) []string {
	keys := make([]string, len(l.Names))
	for i, name := range l.Names {
		keys[i] = folder + l.Stem + name
	}
	return keys
}

// Parameters encodes l for GET /mirrors/FOLDER.
func (l LookUp) Parameters() url.Values { return url.Values{"stem": {l.Stem}, "name": l.Names} }

// IsLookUp reports whether the parameters of GET /mirrors/FOLDER are those of a LookUp.
func IsLookUp(query url.Values) bool { return query.Has("name") }

// ParseLookUp decodes what Parameters encodes.
func ParseLookUp(query url.Values) (LookUp, error) {
	l := LookUp{Stem: query.Get("stem"), Names: query["name"]}
	if len(l.Names) > MaxNames {
		return LookUp{}, fmt.Errorf("a request may have %d names: send fewer", MaxNames)
	}
	return l, nil
}
