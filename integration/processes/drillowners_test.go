//go:build integration && linux

package processes

import (
	"bytes"
	"io"
	"maps"
)

// This file has the steps of the drill that take keys from their store without a move.

// restoreConsul releases a folder, and restores Consul to a snapshot from before that. The old copies must not show,
// and adopt -no-copy has to serve the folder, which the release has emptied.
func (d *drill) restoreConsul() bool {
	folder := pick(d.rng, movingFolders)
	if d.inConsul[folder] {
		d.moveFolder(folder)
	}
	d.work(folder, allClients, 6)
	d.dropTTLs(folder)

	var snapshot []byte
	d.retry("a snapshot of Consul", func(string) error {
		body, _, err := d.Consul.Client.Snapshot().Save(nil)
		if err == nil {
			defer body.Close()
			snapshot, err = io.ReadAll(body)
		}
		return err
	})
	// Without clients, since the snapshot would take their sessions and later writes back.
	if d.carryOut(d.moving(folder)); !d.inConsul[folder] {
		return false
	}
	d.note("Consul is restored to its snapshot")
	if err := d.Consul.Client.Snapshot().Restore(nil, bytes.NewReader(snapshot)); err != nil {
		d.t.Fatal(err)
	}
	maps.DeleteFunc(d.keys, func(key string, _ drillValue) bool { return folderOf(key) == folder })
	d.lost[folder] = true
	d.expectKeys()

	d.lost[folder] = false
	d.carryOut(drillCommand{line: "adopt -no-copy -yes " + folder, moves: folder, effect: noEffect})
	return true
}
