//go:build linux

package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"path/filepath"
	"time"

	"ringkv/deploy/process"
)

// backup compares a backup, which reads the nodes' history, with an export of the present keys. They take turns.
func (s *scale) backup(ctx context.Context) error {
	l := folders(10, sized(s, 20_000, 200))
	d, err := s.deploy(ctx, setup{keys: l.keys, sorted: true})
	if err != nil {
		return err
	}
	export := func() error {
		a, err := d.ringkv(ctx, "export")
		return cmp.Or(err, expect(a.lines, l.total()))
	}
	backup := func(ctx context.Context) error { return d.backUp(ctx, l.total()) }
	// The first backup also makes the nodes index their newest segment.
	if err := process.Await(ctx, "the history covers a backup", backup, d.servers()...); err != nil {
		return err
	}
	var backups, exports []figures
	for range sized(s, 3, 1) {
		cpu, err := d.servers().CPUOf(ctx, 2, export)
		if err != nil {
			return err
		}
		exports = append(exports, figures{cpu: cpu / time.Duration(l.total())})
		if cpu, err = d.servers().CPUOf(ctx, 1, func() error { return backup(ctx) }); err != nil {
			return err
		}
		backups = append(backups, figures{cpu: cpu / time.Duration(l.total())})
	}
	s.compare(fmt.Sprintf("`ringkv backup` of %s keys: CPU for a key", number(l.total())),
		medianCPU(backups), "export", medianCPU(exports))
	return nil
}

// backUp makes a backup. It fails unless that has so many keys, and all of one moment: without history, the command
// falls back to an export.
func (d *deployment) backUp(ctx context.Context, keys int) error {
	a, err := d.ringkv(ctx, "backup", "-json", filepath.Join(d.dir, "backups"))
	if err != nil {
		return err
	}
	var result struct {
		Keys     int
		Snapshot bool
	}
	if err := json.Unmarshal(a.head, &result); err != nil || !result.Snapshot || result.Keys != keys {
		return fmt.Errorf("ringkv backup printed %q, want a snapshot of %d keys", a.head, keys)
	}
	return nil
}
