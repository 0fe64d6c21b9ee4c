package datadir

import (
	"encoding/json"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"strings"
	"time"

	"ringkv/node/store"
	"ringkv/node/store/disk"
)

const (
	identityFile  = "node.json"
	identityLimit = 64 << 10
	format        = 2
	// finalFormat has the members of format. It says that the upgrade to 0.14 is final, and 0.13 refuses to open it.
	finalFormat = 3
)

// An Identity is who a node is. Disk is random and made together with the directory. A node that
// lost its data can't know what it has promised. It comes back with its old Node and a new Disk, so
// that the others treat it as a new node.
type Identity struct {
	Node     string    `json:"node"`
	Disk     string    `json:"disk"`
	Created  time.Time `json:"created"`
	SetAside string    `json:"set_aside,omitempty"` // see Dir.SetAside; empty once that is done
	// History is since when only programs that keep old values have opened the directory. The
	// node.json of 0.2 doesn't have it. Then it is the time of the next start.
	History time.Time `json:"history,omitzero"`
	// IsUpgradeFinal is stored as the number of the format: see RecordFinalUpgrade.
	IsUpgradeFinal bool `json:"-"`
}

// NewIdentity makes an identity that has never been. If id is empty, it makes up a short random
// one, such as node-7f3a9c21.
func NewIdentity(id string) Identity {
	if id == "" {
		id = fmt.Sprintf("node-%08x", rand.Uint32())
	}
	now := time.Now().UTC().Truncate(time.Second)
	return Identity{Node: id, Disk: fmt.Sprintf("%016x", rand.Uint64()), Created: now, History: now}
}

// stored is node.json.
type stored struct {
	Format int `json:"format"`
	Identity
	CRC        string `json:"crc"`
	HistoryCRC string `json:"history_crc"` // checksum of History, which CRC doesn't cover
	// ShortCeilings says that the last program kept to record.MaxCeilingLead. The node.json of 0.4 or earlier
	// doesn't have it.
	ShortCeilings bool `json:"short_ceilings,omitempty"`
}

// sum is over the fields, not their JSON text. A format with further members needs a sum over them.
func (s stored) sum() string {
	return checksum(fmt.Sprintf("%d\x00%s\x00%s\x00%s%s",
		s.Format, s.Node, s.Disk, s.Created.Format(time.RFC3339), s.SetAside))
}

func (s stored) historySum() string { return checksum(s.History.Format(time.RFC3339Nano)) }

func checksum(text string) string {
	return fmt.Sprintf("%08x", crc32.Checksum([]byte(text), crc32.MakeTable(crc32.Castagnoli)))
}

// loadIdentity returns the stored identity, or fs.ErrNotExist if there is none.
func (d *Dir) loadIdentity(id string) (Identity, error) {
	data, err := disk.ReadFile(d.disk, identityFile, identityLimit)
	if err != nil {
		return Identity{}, err
	}
	var s stored
	err = json.Unmarshal(data, &s)
	switch {
	case s.Format != format && s.Format != finalFormat && s.Format > 0: // first: all else may mean something else there
		return Identity{}, fmt.Errorf("%w (node.json has format %d, not %d or %d)",
			store.ErrFormat, s.Format, format, finalFormat)
	case err != nil:
		return Identity{}, fmt.Errorf("%w (%w)", ErrDamaged, err)
	case s.CRC != s.sum():
		return Identity{}, fmt.Errorf("%w (its checksum is %s, not %s)",
			ErrDamaged, s.sum(), s.CRC)
	case id != "" && id != s.Node:
		return Identity{}, fmt.Errorf("%w (it is %s, not %s)", ErrWrongNode, s.Node, id)
	}
	if s.HistoryCRC != s.historySum() {
		s.History = time.Time{}
	}
	s.IsUpgradeFinal = s.Format == finalFormat
	d.afterOlder = !s.ShortCeilings
	return s.Identity, nil
}

// newOnEmpty makes a new identity. It refuses a directory that holds the data of an old one.
func newOnEmpty(d disk.Disk, id string) (Identity, error) {
	names, err := d.List()
	if err != nil {
		return Identity{}, err
	}
	for _, name := range names {
		if name != lockFile && !strings.HasSuffix(name, disk.TempSuffix) &&
			!strings.HasPrefix(name, aside) {
			return Identity{}, fmt.Errorf("%w (node.json is missing, but %s is there)",
				ErrDamaged, name)
		}
	}
	return NewIdentity(id), nil
}

// Assign makes d the data directory of an identity. It is for tests that prepare a node's files: Open chooses the
// identity of a real node.
func Assign(d disk.Disk, i Identity) error { return i.save(d) }

// RecordFinalUpgrade keeps the last release from opening the directory d of this identity. From the next Open on,
// IsUpgradeFinal is true.
func (i Identity) RecordFinalUpgrade(d disk.Disk) error {
	i.IsUpgradeFinal = true
	return i.save(d)
}

func (i Identity) save(d disk.Disk) error {
	s := stored{Format: format, Identity: i, ShortCeilings: true}
	if i.IsUpgradeFinal {
		s.Format = finalFormat
	}
	s.CRC, s.HistoryCRC = s.sum(), s.historySum()
	data, err := json.MarshalIndent(s, "", "  ")
	if err != nil {
		return fmt.Errorf("store the node's identity: %w", err)
	}
	return disk.WriteFile(d, identityFile, append(data, '\n'))
}
