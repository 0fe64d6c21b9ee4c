// Package asof is the protocol of history queries between gateways and nodes, and the quorum rule
// that merges the nodes' answers. It does no I/O: package historyquery sends the queries.
//
//	gateway ── Query: app/ at 14:05 ──► node a ── Answer: app/x at 13:58, app/y at 12:01 ─┐
//	                               └──► node b ── Answer: app/x at 13:58                 ─┴► Merge
//
// A node's coverage of a slot is the time since which it has been an in-sync replica, and has
// retained every version that it stored. A result is complete if a majority of each slot's replicas
// covers the query. After a move, the slot's previous replicas may stand in for new ones: see previous.go.
//
// Start reading at Query, then Union.
package asof

import (
	"errors"
	"time"

	"ringkv/hashring/protocol/record"
)

// Skew is the default margin for clock skew, and the smallest: see Margin.
const Skew = record.DefaultMaxSkew

// Margin returns the margin that history keeps for clock skew, given -max-clock-skew. It is never
// below Skew, because the coverage that a backfill stores on disk relies on readers adding at least
// that much.
func Margin(maxSkew time.Duration) time.Duration { return max(maxSkew, Skew) }

// BeginsAtFounding reports whether coverage that starts at since is that of a cluster's first replicas, which date it up to
// two margins before the founding. A much earlier start proves nothing: nodes have brought data along, or the founder's
// clock was ahead.
func BeginsAtFounding(since, founded time.Time, maxSkew time.Duration) bool {
	return !since.After(founded) && founded.Sub(since) <= 2*Margin(maxSkew)
}

// A Query selects the version that some keys had at From, and all later versions up to To. If From
// equals To, it is a point-in-time read.
type Query struct {
	Key    string // selects one key; if empty, all keys that begin with Prefix
	Prefix string
	Slots  Slots // restricts the query to keys of these slots
	After  Place // pagination: the result starts after this position

	From, To  record.Version
	Values    bool   // include the values, and not only their sizes
	Largest   int    // larger values are omitted; 0 for no limit
	Most      int    // approximate page size, in lines
	Placement uint64 // generation of the caller's placement: see Answer.Same

	// PageBytes raises the size of a page from DefaultPageBytes, up to MaxPageBytes. Each page costs a search of all
	// files in the query's span, so a backfill asks for large ones.
	PageBytes int

	// Ceiling, if it is after From, is the version up to which no transaction may commit that the answer
	// lacks.
	Ceiling record.Version

	// Below, unless it is zero, selects each key's newest line below that version in place of the one at From. The query must
	// be a point-in-time read, and From still says what the nodes have to cover.
	Below record.Version

	// Filter lets a node leave out keys. A filtered answer may have no lines, and still continue at Next.
	Filter Filter
	// OnlyLater goes with the filter Changed, and leaves out each key's line at From. Finding those lines takes a search of
	// all files, whereas the later ones are only in recent files. A node of 0.13 sends them nevertheless.
	OnlyLater bool

	// Deletions has the IDs of recursive deletes that other nodes have reported. The node applies them too before it answers.
	Deletions []record.Version

	// Scan tells the gateway that the page continues a long read, for which the load on the disks matters more than
	// latency. It isn't sent to the nodes.
	Scan bool
	// AllNodes makes the gateway ask every node, and wait briefly for those beyond a quorum. The result then also has the
	// writes that only one node has stored, or it is ErrUnanswered. It isn't sent to the nodes.
	AllNodes bool
	// Voids leaves the voids in the result, for a backfill. One up to From comes before the line that it hides. It isn't sent
	// to the nodes.
	Voids bool
	// Young, unless it is zero, makes the result ErrUnsettled if it has a line after this version that no majority has sent. Its
	// write may be under way, and yet lose a race. It isn't sent to the nodes.
	Young record.Version

	keys keyList // see SetKeys

	// If sharesValues is set, the node sends only the values of valueSlots, which may be empty: see ShareValues.
	sharesValues bool
	valueSlots   Slots
}

// Limits on the bytes of keys and values in a page, unless a single line has more.
const (
	DefaultPageBytes = 1 << 20
	MaxPageBytes     = 8 << 20
)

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

// A Place is a position in the order of Lines, which is by key and then by version. The zero Place
// comes first. No page ends at a version below From, so a key's state at From is never split.
type Place struct {
	Key     string         `json:"key"`
	Version record.Version `json:"version"`
}

// An Answer is one node's page of a query's result, together with the node's coverage.
type Answer struct {
	Lines []Line `json:"lines"`          // sorted by Place
	Next  *Place `json:"next,omitempty"` // After for the next page; nil on the last
	// Since is the start of the node's retained history; zero if it retains none yet. Late has the
	// slots whose coverage starts later than that, except those that the node has covered since at
	// least its Margin before From. A slot whose coverage the node doesn't know is covered from the
	// time of this answer.
	Since time.Time         `json:"since"`
	Late  map[int]time.Time `json:"late,omitempty"`
	// Same is set if the node has the query's placement. It is then in sync with all slots that it
	// replicates there, except Others. Lines has only keys of slots that it replicates, or of those in Former.
	Same   bool  `json:"same"`
	Others []int `json:"others,omitempty"`
	// Former has the start of the node's coverage in its last ended term as a replica of a slot, if it has kept what it
	// stored then. While it would still accept writes of that term, the slot is in Others.
	Former map[int]time.Time `json:"former,omitempty"`
	// Inherited has a watermark for slots in Former that have returned to the node. It may have missed deletions up to
	// there, so its records at From up to that version are valid only for the ended term.
	Inherited map[int]record.Version `json:"inherited,omitempty"`
	// Deletions has the IDs of the unfinished recursive deletes whose tombstones are in Lines. A node that doesn't name one
	// may have missed it, and be the only one of its quorum that has some value.
	Deletions []record.Version `json:"deletions,omitempty"`
}

// A Line is one version of a key: its record from Version until the key's next Line. Origin is the
// version by which clients know the value. A value that was stored again under a later version has
// a Line for each time.
type Line struct {
	Key     string         `json:"key"`
	Version record.Version `json:"version"`
	Origin  record.Version `json:"origin,omitzero"`
	Deleted bool           `json:"deleted,omitempty"`
	Expires int64          `json:"expires,omitempty"`
	Size    int            `json:"size,omitempty"`    // length of the value in bytes
	Damaged bool           `json:"damaged,omitempty"` // this node can't send the value: it is corrupt, or Dropped

	// Dropped says that the node has dropped the value, to keep room for the history of other keys. Damaged is set, too.
	Dropped bool `json:"dropped,omitempty"`

	// Void says that the record of this version has had no effect. It outranks that record's line. Deleted is set, too.
	Void bool `json:"void,omitempty"`

	// Withheld says that the client may not read the value, so the gateway has removed it. Nodes never send this.
	Withheld bool `json:"-"`

	// Lock is nil for most lines.
	Lock *record.Lock `json:"lock,omitempty"`

	// These are set only if the query asks for values.
	Type    []byte `json:"type,omitempty"` // content type; may not be valid UTF-8
	Flags   uint64 `json:"flags,omitempty"`
	Created uint64 `json:"created,omitempty"` // record.Record.Created
	Value   []byte `json:"value,omitempty"`
}

// ErrUnanswered is the error for a query with AllNodes that only a quorum has answered.
var ErrUnanswered = errors.New("a node hasn't answered the query of history")

// ErrUnsettled is the error for a query whose result has a young line that too few replicas have: see Query.Young.
var ErrUnsettled = errors.New("a write of that time may still be under way")

// TooOld is the error for a query that reaches back before the retained history.
type TooOld struct {
	Since time.Time // earliest time that can be read; zero if there is none
	// Partial says that a node which hasn't answered, or is catching up, may have earlier history.
	Partial bool
}

// Error implements error.
func (e *TooOld) Error() string {
	if e.Since.IsZero() {
		return "these keys have no history yet, or the nodes retain none (-history 0)"
	}
	text := "the history of these keys is known since " + e.Since.UTC().Format(time.RFC3339Nano)
	if e.Partial {
		text += ". A node that is slow, down or catching up may have earlier history: try again once ringkv status is healthy"
	}
	return text
}
