//go:build linux

package main

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"ringkv/deploy/subprocess"
	"ringkv/hashring/base/poll"
)

// This file deletes the mount of a large Vault by accident, and restores it as deploy/docs/vault.md says. That happens
// beside a mirror in large-vault, and alone in large-undo.

// errNotRestored says that the mount is gone, so that no further phase can run.
var errNotRestored = errors.New("the mount isn't restored")

func (s *scale) largeUndo(ctx context.Context) error {
	return s.runVault(ctx, s.vaultKeys(), onLoopDisks(0, (*vaultRun).startImported), (*vaultRun).undoDeletion)
}

// undoDiskSize returns the disk that "Disk for history" in deploy/docs/limits.md asks for, to undo the deletion of so many
// keys of a Vault. The reserve follows "The reserve" in operations.md.
func undoDiskSize(keys int) int64 {
	const recordBytes, indexBytes, deletionBytes = 130, 215, 300 + 4*vaultNameBytes
	// fixedBytes is for what doesn't depend on the keys, such as the states of slots.
	const fixedBytes = 32 << 20
	keyBytes := int64(recordBytes + vaultNameBytes + base64.StdEncoding.EncodedLen(vaultValueBytes) + indexBytes)
	data := int64(keys)*(2*keyBytes+deletionBytes) + fixedBytes
	withFullReserve := (data + 8<<20 + data/50 + 256<<20) * 100 / 95
	withTenthAsReserve := data * 100 / 85
	return min(withFullReserve, withTenthAsReserve)
}

// onLoopDisks returns a start that gives each node a disk for the undo, even if the client adds so many keys before.
func onLoopDisks(newKeys int, start vaultPhase) vaultPhase {
	return func(r *vaultRun, ctx context.Context) error {
		bytes := undoDiskSize(r.keys + newKeys)
		bytes += bytes/16 + 16<<20 // for the file system's journal and inodes
		var disks []string
		for range 3 {
			disk, err := r.newLoopDisk(ctx, bytes)
			if err != nil {
				return err
			}
			disks = append(disks, disk)
		}
		r.d.disks = disks
		return start(r, ctx)
	}
}

// trimDisks fills the part of each disk that exceeds a size with a file. It returns the size that is left, which is
// smaller if the disks are.
func (d *deployment) trimDisks(bytes int64) (left int64, undo func() error, err error) {
	var fillers []string
	undo = func() (err error) {
		for _, path := range fillers {
			err = errors.Join(err, os.Remove(path))
		}
		return err
	}
	for _, disk := range d.disks {
		var stat unix.Statfs_t
		if err := unix.Statfs(disk, &stat); err != nil {
			return 0, nil, fmt.Errorf("read the size of %s: %w", disk, err)
		}
		usable := int64(stat.Blocks-(stat.Bfree-stat.Bavail)) * int64(stat.Bsize)
		left = min(bytes, usable)
		if usable == left {
			continue
		}
		path := filepath.Join(disk, "filler")
		file, err := os.Create(path)
		if err != nil {
			return 0, nil, err
		}
		fillers = append(fillers, path)
		if err := errors.Join(unix.Fallocate(int(file.Fd()), 0, 0, usable-left), file.Close()); err != nil {
			return 0, nil, fmt.Errorf("fill %d bytes of %s: %w", usable-left, disk, err)
		}
	}
	return left, undo, nil
}

func (r *vaultRun) undoDeletion(ctx context.Context) error {
	return r.deleteAndRestore(ctx, func(context.Context) error { return nil })
}

// deleteAndRestore deletes the client's mount, while the client writes to another one. It then stops the client, calls
// beforeUndo, restores the mount, and starts the client again.
func (r *vaultRun) deleteAndRestore(ctx context.Context, beforeUndo func(context.Context) error) (err error) {
	keys, err := r.gateway.countMount(ctx)
	if err != nil {
		return err
	}
	diskBytes, untrim, err := r.d.trimDisks(undoDiskSize(keys))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, untrim()) }()
	r.compare(r.label("each node's disk for the undo"), size(float64(diskBytes)), "the manual",
		size(float64(undoDiskSize(keys))))
	before := pointInTime(ctx)
	other := vaultClient{storage: otherMount{r.client.storage}, ledger: newEmptyLedger()}
	if err := r.deleteMount(ctx, keys, other); err != nil {
		return err
	}
	if err := r.closeVault(ctx); err != nil {
		return err
	}
	if err := beforeUndo(ctx); err != nil {
		return err
	}
	if err := r.restoreMount(ctx, keys, before); err != nil {
		return err
	}
	if err := r.openVault(ctx, r.d, r.gateway); err != nil {
		return err
	}
	other.storage = otherMount{r.client.storage}
	if err := other.checkAndEmpty(ctx); err != nil {
		return fmt.Errorf("the other mount after the undo: %w", err)
	}
	return r.verify(ctx, "`undo`", r.gateway)
}

// pointInTime returns a value for undo -to that lies clearly between the earlier writes and the later ones.
func pointInTime(ctx context.Context) string {
	const margin = 250 * time.Millisecond
	poll.Pause(ctx, margin)
	defer poll.Pause(ctx, margin)
	return time.Now().UTC().Format(time.RFC3339Nano)
}

func (r *vaultRun) deleteMount(ctx context.Context, keys int, beside vaultClient) error {
	c := r.d.client(ctx)
	defer c.close()
	if err := r.withGatewayPeak(ctx, func() (err error) {
		var response, took time.Duration
		seen := beside.during(ctx, func() {
			took, err = r.d.untilSwept(ctx, keys, func() error {
				began := time.Now()
				defer func() { response = time.Since(began) }()
				return c.deleteFolder(vaultFolder + vaultMount)
			})
		})
		if err := errors.Join(err, seen.stale); err != nil {
			return fmt.Errorf("delete the mount: %w", err)
		}
		r.note(r.label(fmt.Sprintf("`DELETE ?recurse` of %s keys: response; until its tombstones are written", number(keys))),
			duration(response).text+"; "+duration(took).text)
		r.noteRequests(seen)
		r.expectNoFailures("the deletion", seen)
		r.endPhase(phaseSummary{name: "`DELETE ?recurse`", time: took, seen: seen})
		return nil
	}); err != nil {
		return err
	}
	left, err := r.gateway.countMount(ctx)
	if err == nil && left > 0 {
		return fmt.Errorf("the mount has %d keys after its deletion", left)
	}
	return err
}

func (r *vaultRun) restoreMount(ctx context.Context, keys int, before string) error {
	undo := subprocess.Command{Name: "ringkv undo", Path: filepath.Join(r.d.build, "ringkv"),
		Args: []string{"undo", "-gateway=" + r.d.addr, "-yes", "-q", "-to=" + before, vaultFolder + vaultMount},
		Env:  []string{"CONSUL_HTTP_TOKEN=" + r.d.token}, Log: filepath.Join(r.d.dir, "undo.log")}
	return r.withGatewayPeak(ctx, func() error {
		cost, err := runCommand(ctx, undo)
		if err != nil {
			return fmt.Errorf("%w: %w", errNotRestored, err)
		}
		r.note(r.label(fmt.Sprintf("`undo` of %s keys: time; peak memory of the command", number(keys))),
			duration(cost.time).text+"; "+size(cost.peakMemory).text)
		r.endPhase(phaseSummary{name: "`undo`", time: cost.time, command: cost.peakMemory})
		return nil
	})
}

// withGatewayPeak runs work once the servers are idle, and then prints the first gateway's peak memory.
func (r *vaultRun) withGatewayPeak(ctx context.Context, work func() error) error {
	gateway := r.d.gateways[:1]
	r.d.servers().Settle(ctx)
	if err := r.beginPhase(); err != nil {
		return err
	}
	before := gateway.Memory()
	err := work()
	r.note(r.label("peak memory of its gateway, from "+size(before).text), size(gateway.Peak()).text)
	return err
}
