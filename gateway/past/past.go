// Package past has what gateways and nodes say to each other about old values, and how the answers
// of several nodes become one. It does no I/O.
//
//	gateway ── Query: app/ at 14:05 ──► node a ── Answer: app/x at 13:58, app/y at 12:01 ─┐
//	                               └──► node b ── Answer: app/x at 13:58                 ─┴► Merge
//
// Start reading at Query.
package past

import (
	"time"

	"ringkv/gateway/record"
)

// Skew is how far apart two clocks may be.
const Skew = 5 * time.Second

// A Query asks what some keys were at From, and for all changes after that, up to To. If both are
// the same, it asks for one moment.
type Query struct {
	Key    string // this key alone; if it's empty, all that begin with Prefix
	Prefix string
	Slots  Slots // only keys of these
	After  Place // what comes up to there is known already

	From, To  record.Version
	Values    bool   // with the values; else only their sizes are told
	Largest   int    // bytes of a value that comes; 0 for any
	Most      int    // lines, about: an answer ends where it has so many
	Placement uint64 // the generation that the gateway knows: see Answer.Others

	// Filter lets a node leave out keys. Nodes of earlier versions ignore it, so whoever asks must
	// accept more keys. A filtered answer may have no lines and still go on at Next.
	Filter Filter
}

// A Filter selects the keys that a query is about. A selected key comes with all of its lines. Each
// node selects by its own lines, so replicas may disagree: see Union.Confirms.
type Filter string

// The zero Filter selects all keys.
const (
	// Changed selects keys that have a line after From.
	Changed Filter = "changed"
	// Replaced selects keys that have a line other than the node's current record.
	Replaced Filter = "replaced"
)

// A Place is one in the order of Lines: by key, then by version. The zero Place comes before all. No
// answer ends at a version below From: what the key was then is told as a whole.
type Place struct {
	Key     string         `json:"key"`
	Version record.Version `json:"version"`
}

// An Answer is what one node knows.
type Answer struct {
	Lines []Line `json:"lines"`          // in order
	Next  *Place `json:"next,omitempty"` // where Lines ends; nil if these are all
	// Since is from when on the node has kept everything; zero if it keeps nothing yet. Of a slot in
	// Late, it knows only what was later than the time there. Late has no slots that were there Skew
	// before From. If the node doesn't know since when a slot is there, it's since this answer.
	Since time.Time         `json:"since"`
	Late  map[int]time.Time `json:"late,omitempty"`
	// Same is set if the node knows the placement of the query. Then it's in sync with all slots of
	// which it is a replica there, but for Others. Lines has keys of these slots only.
	Same   bool  `json:"same"`
	Others []int `json:"others,omitempty"`
}

// A Line is a change of a key: its record from Version on, until the next one. Its Origin says by
// which version clients know the value. A value that was stored again has a Line for each time.
type Line struct {
	Key     string         `json:"key"`
	Version record.Version `json:"version"`
	Origin  record.Version `json:"origin,omitzero"`
	Deleted bool           `json:"deleted,omitempty"`
	Expires int64          `json:"expires,omitempty"`
	Size    int            `json:"size,omitempty"`    // of the value
	Damaged bool           `json:"damaged,omitempty"` // there was a value, and it can't be read

	// These come only if the query asks for values.
	Type  []byte `json:"type,omitempty"` // clients may have sent any bytes
	Flags uint64 `json:"flags,omitempty"`
	Value []byte `json:"value,omitempty"`
}
