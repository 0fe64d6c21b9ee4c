package migration

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"ringkv/gateway/consulproxy"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/record"
	"ringkv/gateway/wire"
)

// A table says which store owns each folder. It is the value of record.FoldersKey:
//
//	{"format":1,"folders":{"":{"in":"consul","turn":0,"since":"…"},
//	 "app/":{"in":"ringkv","turn":1,"since":"…","consul_index":812}},
//	 "move":{"id":"…","folder":"web/","to":"ringkv","step":"copy","hold":"5s"}}
type table struct {
	Format  int    `json:"format"`
	Folders owners `json:"folders"`
	Move    *move  `json:"move,omitempty"`

	// Release 0.4 ignores and drops the other members.

	// Enforced are the folders whose entries bind all programs, and not only gateways with -from-consul.
	Enforced Folders `json:"enforced,omitempty"`
	// Entering are the folders of -from-consul that bind all programs until a gateway has checked them: see enter.go.
	Entering Folders `json:"entering,omitempty"`
	// Pins are the entries of -consul-keys: see pins.go.
	Pins consulproxy.Keys `json:"consul_keys,omitempty"`
	// ClearPins are those of them under which ringkv has no lock left: see pinlocks.go.
	ClearPins consulproxy.Keys `json:"clear_consul_keys,omitempty"`
	// FormerPins are the pins that have ended, each with the table's last turn at that time.
	FormerPins map[string]int `json:"former_consul_keys,omitempty"`
	// PinsUntil says when each of them has last ended.
	PinsUntil map[string]time.Time `json:"consul_keys_until,omitempty"`
	// Ties are the keys that must stay in one store: see ties.go.
	Ties ties `json:"ties,omitempty"`

	version record.Version // the version of the record that had this table
}

// binding returns the folders in which all programs obey the table.
func (t *table) binding() Folders { return slices.Concat(t.Enforced, t.Entering) }

const (
	tableFormat = 1
	// maxFolders bounds the table, which is read for every request.
	maxFolders = 1000
)

// A store is one of the two places that a key can be in.
type store string

const (
	inConsul store = "consul"
	inRingkv store = "ringkv"
	unknown  store = "unknown" // the table was lost: see recovery.go
)

func (s store) valid() bool { return s == inConsul || s == inRingkv }

// An owner is the entry of one folder.
type owner struct {
	In store `json:"in"`
	// Turn is the number of the switch that brought the folder here, counted over all folders.
	Turn  int       `json:"turn"`
	Since time.Time `json:"since"`
	// ConsulIndex is Consul's index of an adopted folder at the switch. Later writes there are lost.
	ConsulIndex uint64 `json:"consul_index,omitempty"`
	// NoCopy says that the adoption has left values in Consul which ringkv has never had, or has lost: see nocopy.go.
	NoCopy bool `json:"no_copy,omitempty"`
	// Release is the ID of the move that has copied the folder into Consul. Release 0.4 drops it.
	Release string `json:"release,omitempty"`
	// Marked says that all old copies which ringkv has of a released folder are marked as such: see strays.go.
	Marked bool `json:"marked,omitempty"`
	// Locks are those that were held at the switch.
	Locks lockFilter `json:"locks,omitempty"`
	// Was says of an unknown folder what the mover key had: ringkv, unknown during a move, or nothing.
	Was store `json:"was,omitempty"`
}

func (o owner) isReleased() bool { return o.In == inConsul && o.Turn > 0 }

// hasLostNodes reports whether the owner is unknown because all nodes were lost, and not because of a snapshot of Consul.
func (o owner) hasLostNodes() bool { return o.In == unknown && o.ConsulIndex > 0 }

// owners has entries by folder. A key belongs to the longest folder that contains it.
type owners map[string]owner

// of returns the folder that key belongs to, with its entry.
func (o owners) of(key string) (folder string, entry owner, found bool) {
	for {
		folder = folderOf(key)
		if entry, found = o[folder]; found || folder == "" {
			return folder, entry, found
		}
		key = folder[:len(folder)-1]
	}
}

func (o owners) lastTurn() (last int) {
	for _, entry := range o {
		last = max(last, entry.Turn)
	}
	return last
}

// A move is under way, or was abandoned by a mover that died.
type move struct {
	ID     string   `json:"id"` // random, and known only to the mover
	Folder string   `json:"folder"`
	To     store    `json:"to"`
	Step   step     `json:"step"`
	Hold   duration `json:"hold"` // how long the steps after copying may take together
}

type step string

const (
	copying  step = "copy"   // requests go on
	draining step = "drain"  // new writes wait
	closed   step = "closed" // all responses wait
)

// A duration is text in JSON, such as "5s".
type duration struct{ time.Duration }

func (d duration) MarshalText() ([]byte, error) { return []byte(d.String()), nil }

func (d *duration) UnmarshalText(text []byte) (err error) {
	d.Duration, err = time.ParseDuration(string(text))
	return err
}

// decodeTable returns the table in rec, which is empty if rec has no value.
func decodeTable(rec record.Record) (*table, error) {
	if !rec.Exists() {
		return &table{Format: tableFormat, Folders: owners{}}, nil
	}
	t := &table{version: versionOf(rec)}
	err := json.Unmarshal(rec.Value, t)
	if t.Format > tableFormat {
		return nil, notReady("a later version of ringkv wrote %s: upgrade this gateway", record.FoldersKey)
	}
	if err = cmp.Or(err, t.check()); err != nil {
		return nil, notReady("the key %s doesn't hold a table of folders (%s). If a client of an "+
			"earlier version stored it, delete it through a gateway of that version", record.FoldersKey,
			quoted(err.Error(), longName))
	}
	return t, nil
}

func (t *table) check() error {
	if t.Format != tableFormat || t.Folders == nil {
		return errors.New("format or folders is missing")
	}
	for folder, entry := range t.Folders {
		if folder != "" && !strings.HasSuffix(folder, "/") || !entry.In.valid() && entry.In != unknown {
			return fmt.Errorf("the entry of %q is invalid", folder)
		}
	}
	steps := []step{copying, draining, closed}
	if m := t.Move; m != nil && (!m.To.valid() || !slices.Contains(steps, m.Step)) {
		return errors.New("the move is invalid")
	}
	return nil
}

func notReady(format string, args ...any) error {
	return httpapi.NotReady.WithDetail(fmt.Sprintf(format, args...))
}

// A layout is the table as it applies to one program. All keys outside its -from-consul and the enforced folders are
// ringkv's. It is never changed once it is published.
type layout struct {
	table    *table   // must not be changed
	owners   owners   // has an entry for "", so every key has one
	names    []string // the folders of owners, sorted
	refused  []string // those of them that this program can't serve: of unknown owner, or Consul's without the flag
	lost     bool     // some owner is unknown
	lastTurn int      // the highest turn in the table
	move     *move

	fromCopy    bool           // the table is Consul's copy, which may be from before the loss of all nodes
	version     record.Version // version of the table that this layout was made from
	heldSince   time.Time      // when this gateway first saw that the move holds requests
	pinnedSince time.Time      // since when it has seen all of its -consul-keys in the table; zero if one is missing
	replaced    chan struct{}  // closed when a later layout is published
}

func newLayout(t *table, flag Folders) *layout {
	l := &layout{table: t, owners: owners{"": {In: inRingkv}}, lastTurn: t.Folders.lastTurn(), move: t.Move,
		replaced: make(chan struct{})}
	obeyed := slices.Concat(flag, t.binding())
	for _, folder := range obeyed {
		_, entry, found := t.Folders.of(folder)
		if !found {
			entry.In = inConsul
		}
		l.owners[folder] = entry
	}
	for folder, entry := range t.Folders {
		if inAny(obeyed, folder) && !inAny(fixed, folder) {
			l.owners[folder] = entry
		}
	}
	for _, folder := range fixed {
		l.owners[folder] = owner{In: inRingkv}
	}
	l.names = slices.Sorted(maps.Keys(l.owners))
	for _, folder := range l.names {
		if in := l.owners[folder].In; in == unknown || in == inConsul && !inAny(flag, folder) {
			l.refused, l.lost = append(l.refused, folder), l.lost || in == unknown
		}
	}
	return l
}

// storeOf returns the store that owns key.
func (l *layout) storeOf(key string) store {
	_, entry, _ := l.owners.of(key)
	return entry.In
}

// below returns the folders whose names begin with prefix.
func (l *layout) below(prefix string) []string {
	first, _ := slices.BinarySearch(l.names, prefix)
	end, _ := slices.BinarySearch(l.names, wire.Behind(prefix))
	return l.names[first:end]
}

// inConsul returns the outermost names that begin with prefix and whose keys, as a rule, are Consul's.
func (l *layout) inConsul(prefix string) []string {
	return outermost(slices.DeleteFunc(append([]string{prefix}, l.below(prefix)...),
		func(name string) bool { return l.storeOf(name) != inConsul }))
}

// skip returns where a list goes on if it doesn't want the keys that have the same entry as key.
func (l *layout) skip(key string) (after string) {
	folder, _, _ := l.owners.of(key)
	for _, inner := range l.below(folder) {
		if inner > key { // '.' is the byte before the slash
			return wire.Behind(strings.TrimSuffix(inner, "/") + ".")
		}
	}
	return wire.Behind(folder)
}

// A location says where the keys of a request are.
type location struct {
	consul, ringkv bool      // the store owns some of the keys
	turn           int       // grows with every switch of one of the keys
	adopted        time.Time // the latest time at which some of ringkv's keys came from Consul
	released       bool      // some of Consul's keys have been ringkv's
	moving         bool      // the layout's move may concern some of the keys
	lost           bool      // the owner of some keys is unknown. They count as Consul's
	refused        bool      // that, or some are Consul's and this program lacks the flag for them
}

var (
	errLost = httpapi.NotSupported.WithDetail("Consul may have only old copies of these keys, since the cluster has " +
		"lost its nodes, or Consul has gone back to a snapshot. After a loss, run ringkv restore. ringkv folders says more")
	errWithoutFlag = httpapi.NotSupported.WithDetail("these keys are in Consul: ask a gateway whose -from-consul " +
		"names them. To end the migration, run ringkv adopt there, or ringkv adopt -no-copy -all to leave them behind. " +
		"ringkv folders shows what is left")
)

// refusal returns the error for a request that needs all of the keys, nil if this program can reach them.
func (at location) refusal() error {
	switch {
	case at.lost:
		return errLost
	case at.refused:
		return errWithoutFlag
	}
	return nil
}

func (l *layout) locate(spans []span) (at location) {
	add := func(folder string, entry owner) {
		at.turn, at.released = max(at.turn, entry.Turn), at.released || entry.isReleased()
		if entry.In != inRingkv {
			_, refused := slices.BinarySearch(l.refused, folder)
			at.consul, at.lost, at.refused = true, at.lost || entry.In == unknown, at.refused || refused
		} else if at.ringkv = true; entry.Since.After(at.adopted) {
			at.adopted = entry.Since
		}
	}
	for _, s := range spans {
		folder, entry, _ := l.owners.of(s.name)
		add(folder, entry)
		if s.prefix {
			for _, folder := range l.below(s.name) {
				add(folder, l.owners[folder])
			}
		}
		at.moving = at.moving || l.move != nil && s.overlaps(l.move.Folder)
	}
	at.moving = at.moving && (l.move.To == inRingkv && at.consul || l.move.To == inConsul && at.ringkv)
	return at
}
