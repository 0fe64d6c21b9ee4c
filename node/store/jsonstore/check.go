package jsonstore

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"

	"ringkv/node/store"
	"ringkv/node/store/disk"
	"ringkv/node/store/internal/reserve"
)

const probeName = "check"

var errBusy = errors.New("the disk hasn't answered the last check yet")

func (s *Store) openProbe() (err error) {
	s.probes = rand.Uint64()
	s.probe, err = s.disk.Open(probeName)
	if errors.Is(err, fs.ErrNotExist) {
		s.probe, err = s.reserve.Create(probeName)
	}
	return err
}

// Check implements store.Store. If its sync fails, the store has failed: it is the same disk. That
// is so even if Check has given up waiting by then.
func (s *Store) Check(ctx context.Context) error {
	if !s.probing.TryLock() {
		return errBusy
	}
	if err := s.mayWork(ctx); err != nil {
		s.probing.Unlock()
		return err
	}
	answer := make(chan error, 1)
	go func() {
		err := s.probeDisk()
		s.probing.Unlock() // now the store has failed if the sync has: it isn't tried again
		answer <- err
	}()
	select {
	case err := <-answer:
		return err
	case <-ctx.Done():
		return fmt.Errorf("check the disk: %w", ctx.Err())
	}
}

// probeDisk writes and syncs a few bytes, looks whether they have reached the data directory, and refills the reserve.
func (s *Store) probeDisk() error {
	s.probes++
	text := fmt.Appendf(nil, "ok %016x\n", s.probes)
	writeErr := s.reserve.Write(reserve.Metadata, s.probe, text, 0)
	if writeErr != nil {
		text, writeErr = nil, fmt.Errorf("check the disk: %w", refused(writeErr))
	} else if err := s.probe.Sync(); err != nil {
		return s.fail("check the disk", err)
	}
	if s.isDetached(text) {
		return s.fail("check the disk", store.ErrDetached)
	}
	if writeErr == nil || disk.IsFull(writeErr) {
		s.retryRefused()
		s.refill()
	}
	if s.wantsMemoryBack() {
		s.background.wake()
	}
	return writeErr
}

// isDetached reports whether the open files are no longer those in the data directory. The kernel lets a process
// go on writing to deleted files. probed is what the probe has just got, nil if nothing.
func (s *Store) isDetached(probed []byte) bool {
	found, err := disk.ReadFile(s.disk, probeName, 1<<10)
	if err == nil && !bytes.HasPrefix(found, probed) {
		return true // a copy has taken the directory's place
	}
	before := s.segments.list()
	active := before[len(before)-1]
	f, err := s.disk.Open(active.name())
	if err == nil {
		_ = f.Close() // nothing was written to it
	}
	after := s.segments.list() // compaction removes only sealed segments
	return errors.Is(err, fs.ErrNotExist) && after[len(after)-1] == active
}
