package checkpoint

import (
	"encoding/base64"
	"errors"
	"net/url"
	"strconv"
	"strings"

	"ringkv/hashring/protocol/wire"
)

// This file has what a mirror needs to compare its copy with the source, one range of keys at a time:
//
//	GET /watch/app/?paged&compare   some batches end with a Digest: what the copy should have after that batch
//	GET /mirrors/app/?range=…       returns the Sum that the copy has
//	GET /watch/app/?paged&resend=…  begins with all keys of the ranges that differ

// A Range has the keys behind After, up to and including UpTo. An empty UpTo stands for no end.
type Range struct {
	After []byte `json:"after,omitempty"`
	UpTo  []byte `json:"up_to,omitempty"`
}

// Has reports whether a key lies in the range.
func (r Range) Has(key string) bool {
	return key > string(r.After) && (len(r.UpTo) == 0 || key <= string(r.UpTo))
}

// String returns the text that ParseRange reads.
func (r Range) String() string {
	return base64.RawURLEncoding.EncodeToString(r.After) + "." + base64.RawURLEncoding.EncodeToString(r.UpTo)
}

// ParseRange reads the text of Range.String.
func ParseRange(text string) (r Range, ok bool) {
	after, upTo, _ := strings.Cut(text, ".")
	r.After, _ = base64.RawURLEncoding.DecodeString(after) // after an error, the texts differ below
	r.UpTo, _ = base64.RawURLEncoding.DecodeString(upTo)
	return r, r.String() == text && max(len(r.After), len(r.UpTo)) <= wire.MaxKey &&
		(len(r.UpTo) == 0 || string(r.After) < string(r.UpTo))
}

// A Sum stands for all that a mirror copies of some keys. It doesn't depend on the folder's name.
type Sum struct {
	Hash  uint64 `json:"hash,string"`
	Bytes int64  `json:"bytes"` // of the names within the folder, and the values
}

// Add adds the Sum of other keys.
func (s *Sum) Add(other Sum) { s.Hash, s.Bytes = s.Hash+other.Hash, s.Bytes+other.Bytes }

// A Digest is the Sum of a Range of the source.
type Digest struct {
	Range
	Sum
	// Keys that expire up to this Unix time are left out, since each cluster deletes them by its own clock.
	ExpiresAfter int64 `json:"expires_after"`
}

// A SumQuery asks for the Sum of a Range of a copy.
type SumQuery struct {
	Range        Range
	Exclude      []string // as in a Checkpoint
	ExpiresAfter int64    // as in a Digest
	// MaxBytes ends the sum once it has more Bytes. It differs from the source's then, whatever follows.
	MaxBytes int64
}

// Parameters encodes q for GET /mirrors/FOLDER.
func (q SumQuery) Parameters() url.Values {
	return url.Values{"range": {q.Range.String()}, "exclude": q.Exclude,
		"expires-after": {strconv.FormatInt(q.ExpiresAfter, 10)}, "max-bytes": {strconv.FormatInt(q.MaxBytes, 10)}}
}

// ParseSumQuery decodes what Parameters encodes.
func ParseSumQuery(query url.Values) (SumQuery, error) {
	keys, isRange := ParseRange(query.Get("range"))
	expiresAfter, badTime := strconv.ParseInt(query.Get("expires-after"), 10, 64)
	maxBytes, badSize := strconv.ParseInt(query.Get("max-bytes"), 10, 64)
	if !isRange || badTime != nil || badSize != nil {
		return SumQuery{}, errors.New("this route is for ringkv mirror, and needs range, expires-after and max-bytes: " +
			"to list the checkpoints, use /mirrors")
	}
	return SumQuery{keys, query["exclude"], expiresAfter, maxBytes}, nil
}
