//go:build linux

package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"time"

	"ringkv/deploy/subprocess"
)

const backupKeys = 169_000

// backup compares the wall time of a backup and of a restore with that of Consul's snapshots.
func (s *scale) backup(ctx context.Context) error {
	l := folders(10, sized(s, cmp.Or(s.keys, backupKeys), 2000)/10)
	all, err := s.deployForBackup(ctx, l)
	if err != nil {
		return err
	}
	if err := s.backupCPU(ctx, all[0], l); err != nil {
		return err
	}
	compare := func(what, reference string, rounds [][]figures, median func([]figures) quantity) {
		s.compare(what, median(rounds[0]), reference, median(rounds[1]))
		if s.against != "" {
			s.compare("the same", median(rounds[0]), "other build", median(rounds[2]))
		}
	}
	var servers meter
	for _, d := range all {
		servers = append(servers, d.servers()...)
	}
	rounds, err := inTurns(all, sized(s, 3, 1), func(d *deployment) (figures, error) {
		servers.Settle(ctx)
		began := time.Now()
		err := d.backUp(ctx, l.total())
		return figures{p50: time.Since(began)}, err
	})
	for _, d := range all {
		err = errors.Join(err, d.stop())
	}
	if err != nil {
		return err
	}
	compare(fmt.Sprintf("`ringkv backup` of %s keys: time", number(l.total())), "`consul snapshot save`", rounds, medianTime)
	rounds, err = inTurns(all, sized(s, 3, 1), func(d *deployment) (figures, error) { return s.restore(ctx, d, l) })
	if err != nil {
		return err
	}
	compare("`ringkv restore` of them into an empty cluster: time", "`consul snapshot restore`", rounds, medianTime)
	compare("its CPU for a key, of the servers and the command", "Consul", rounds, medianCPU)
	return nil
}

// medianTime shows rounds of one command each, whose duration is their p50.
func medianTime(rounds []figures) quantity {
	return medianOf(rounds, p50, func(ms float64) quantity { return duration(time.Duration(ms * 1e6)) })
}

// deployForBackup returns ringkv, three Consul servers, and the build of -against, if any. All have the same keys, and
// have made a first backup, for which the nodes index their newest segment.
func (s *scale) deployForBackup(ctx context.Context, l layout) ([]*deployment, error) {
	own, err := s.deploy(ctx, setup{keys: l.shuffled, sorted: true})
	if err != nil {
		return nil, err
	}
	consul, err := s.deployConsulServers(ctx)
	if err != nil {
		return nil, err
	}
	if err := fillConsul(ctx, consul.endpoint, l); err != nil {
		return nil, err
	}
	all := []*deployment{own, consul}
	if s.against != "" {
		other, err := s.deploy(ctx, setup{build: s.against, keys: l.shuffled, sorted: true})
		if err != nil {
			return nil, err
		}
		all = append(all, other)
	}
	for _, d := range all {
		backup := func(ctx context.Context) error { return d.backUp(ctx, l.total()) }
		if err := subprocess.Await(ctx, "a backup is a snapshot of all keys", backup, d.servers()...); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// restore times the restore of source's last backup into a new cluster of the same kind, and counts the keys there.
func (s *scale) restore(ctx context.Context, source *deployment, l layout) (f figures, err error) {
	var d *deployment
	if source.isConsul() {
		d, err = s.deployConsulServers(ctx)
	} else {
		d, err = s.deploy(ctx, setup{build: source.build})
	}
	if err != nil {
		return f, err
	}
	d.servers().Settle(ctx)
	began, cpuBefore := time.Now(), d.servers().CPU()+endedChildrenCPU()
	if d.isConsul() {
		err = d.consulSnapshot(ctx, "restore", source.backupPath())
	} else {
		_, err = d.ringkv(ctx, "restore", source.backupPath())
	}
	if err != nil {
		return f, err
	}
	f.p50 = time.Since(began)
	d.servers().Settle(ctx) // Consul's followers restore the snapshot after the command has ended
	f.cpu = (d.servers().CPU() + endedChildrenCPU() - cpuBefore) / time.Duration(l.total())
	c := d.client(ctx)
	defer c.close()
	if err := c.list(l.root, "keys", l.total()); err != nil {
		return f, fmt.Errorf("after the restore: %w", err)
	}
	return f, d.stop()
}

// backupCPU compares a backup, which reads the nodes' history, with an export of the present keys. They take turns.
func (s *scale) backupCPU(ctx context.Context, d *deployment, l layout) error {
	export := func() error {
		a, err := d.ringkv(ctx, "export")
		return cmp.Or(err, expect(a.lines, l.total()))
	}
	var backups, exports []figures
	for range sized(s, 3, 1) {
		cpu, err := d.servers().CPUOf(ctx, 2, export)
		if err != nil {
			return err
		}
		exports = append(exports, figures{cpu: cpu / time.Duration(l.total())})
		if cpu, err = d.servers().CPUOf(ctx, 1, func() error { return d.backUp(ctx, l.total()) }); err != nil {
			return err
		}
		backups = append(backups, figures{cpu: cpu / time.Duration(l.total())})
	}
	s.compare(fmt.Sprintf("`ringkv backup` of %s keys: CPU for a key", number(l.total())),
		medianCPU(backups), "export", medianCPU(exports))
	return nil
}

// backupPath is the folder of ringkv's backups, or the file of Consul's snapshot. It remains when d stops.
func (d *deployment) backupPath() string { return filepath.Join(d.dir, "backups") }

func (d *deployment) consulSnapshot(ctx context.Context, command, file string) error {
	output, err := exec.CommandContext(ctx, "consul", "snapshot", command, "-http-addr="+d.addr, file).CombinedOutput()
	if err != nil {
		return fmt.Errorf("consul snapshot %s: %w: %s", command, err, output)
	}
	return nil
}

// backUp makes a backup. ringkv's must have so many keys, and all of one moment: without history, the command
// falls back to an export.
func (d *deployment) backUp(ctx context.Context, keys int) error {
	if d.isConsul() {
		return d.consulSnapshot(ctx, "save", d.backupPath())
	}
	a, err := d.ringkv(ctx, "backup", "-json", d.backupPath())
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
