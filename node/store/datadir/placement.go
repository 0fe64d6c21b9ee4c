package datadir

import (
	"errors"
	"io/fs"

	"ringkv/hashring/placement"
	"ringkv/node/store/disk"
)

const placementFile = "placement.json"

// Placement is the last placement that a node has seen, which names the cluster of its data. It
// implements membership.Memory.
type Placement struct{ Disk disk.Disk }

// Load returns the placement, nil if there is none.
func (p Placement) Load() (*placement.Document, error) {
	text, err := disk.ReadFile(p.Disk, placementFile, placement.MaxBytes)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return placement.Parse(text)
}

// Save replaces the placement, durably.
func (p Placement) Save(d *placement.Document) error {
	text, err := d.Encode()
	if err != nil {
		return err
	}
	return disk.WriteFile(p.Disk, placementFile, text)
}
