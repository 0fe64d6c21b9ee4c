package mover

import (
	"context"
	"math"
	"strings"
	"sync/atomic"

	consul "github.com/hashicorp/consul/api"
	"golang.org/x/sync/errgroup"

	"ringkv/gateway/core/ownership"
	"ringkv/gateway/formats/capacity"
	"ringkv/gateway/handlers/consulkv"
	"ringkv/hashring"
	"ringkv/hashring/protocol/record"
)

// This file has the plan of ringkv adopt -yes, which nobody reads before the copy. For the first adoption of a large folder,
// it takes only the names and a sample of the values from Consul. The copy makes the other checks, while Consul still owns
// the folder:
//
//	A full plan finds                            After a sample
//	large values, lock delays, too many locks    each move checks these anyway
//	holders that no gateway has seen             checkHoldersAfterSample
//	that the keys don't fit                      the plan checks twice the estimate, and checkBeyondSample the rest

const (
	// maxSample bounds the values that a plan reads. It reads at least half as many.
	maxSample = 64
	// sampleMargin is the factor by which the keys may be larger than the sample suggests.
	sampleMargin = 2
)

// A nameSample has what the names of a folder say about its adoption.
type nameSample struct {
	keys      int
	nameBytes int64
	// keysBySlot and need count the keys of each slot, and what they would take without their values.
	keysBySlot map[int]int64
	need       capacity.Need
	// some has every stride-th name.
	some   []string
	stride int
}

func (s *nameSample) add(name string) {
	if s.keys%s.stride == 0 {
		s.some = append(s.some, name)
	}
	if len(s.some) > maxSample {
		kept := s.some[:0]
		for i := 0; i < len(s.some); i += 2 {
			kept = append(kept, s.some[i])
		}
		s.some = kept
		s.stride *= 2
	}
	s.keys++
	s.nameBytes += int64(len(name))
	s.keysBySlot[hashring.SlotOf(name)]++
	s.need.Add(name, capacity.Bytes{}, capacity.Of(record.Record{Key: name}))
}

// planBySample returns a zero result if the folder needs a full plan: because it is small, because ringkv has keys in it, or
// because something may prevent the move.
func (m *mover) planBySample(ctx context.Context) (result, error) {
	// A load balancer could send the move to a gateway of the last release, which wouldn't make up for the checks.
	if m.IsUpgrading() || m.Router.Values().MaxValue < MaxConsulValue {
		return result{}, nil
	}
	if key, err := m.FirstKey(ctx, m.view, m.Folder, m.moves); err != nil || key != "" {
		return result{}, err
	}
	names := &nameSample{keysBySlot: map[int]int64{}, need: capacity.Need{}, stride: 1}
	mayBeRefused := false
	for _, folder := range ownership.Outermost(m.movingFolders()) {
		index, isFiltered, err := m.agent.EachName(ctx, folder, func(name string) {
			if m.moves(name) {
				names.add(name)
				m.progress.add(1)
				mayBeRefused = mayBeRefused || m.mayRefuseName(name)
			}
		})
		if err != nil {
			return result{}, err
		}
		mayBeRefused = mayBeRefused || isFiltered || index >= consulkv.FirstIndex
	}
	if mayBeRefused || names.keys <= smallKeys {
		return result{}, nil
	}
	valueBytes, diskBytes, err := m.meanValue(ctx, names.some)
	if err != nil {
		return result{}, err
	}
	for slot, need := range names.need {
		need.Disk = sampleMargin * (need.Disk + names.keysBySlot[slot]*diskBytes)
		names.need[slot] = need
	}
	if m.Room.Check(ctx, names.need) != nil {
		return result{}, nil
	}
	return result{Keys: names.keys, Copies: names.keys,
		SampledBytes: sampleMargin * (names.nameBytes + int64(names.keys)*valueBytes)}, nil
}

// mayRefuseName reports whether a name shows that its key can't move, or that Terraform may be running.
func (m *mover) mayRefuseName(name string) bool {
	return strings.HasSuffix(name, "/.lockinfo") || m.checkForRingkv(&consul.KVPair{Key: name}) != nil
}

// meanValue returns the mean size of some of Consul's values, and the mean of what they take on a node's disk.
func (m *mover) meanValue(ctx context.Context, keys []string) (valueBytes, diskBytes int64, _ error) {
	var values, disk atomic.Int64
	reads, ctx := errgroup.WithContext(ctx)
	reads.SetLimit(concurrentReads)
	for _, key := range keys {
		reads.Go(func() error {
			p, err := m.getInConsul(ctx, key)
			if p != nil {
				values.Add(int64(len(p.Value)))
				disk.Add(capacity.Of(record.Record{Value: p.Value}).Disk - capacity.Of(record.Record{}).Disk)
			}
			return err
		})
	}
	err := reads.Wait()
	return values.Load() / int64(len(keys)), disk.Load() / int64(len(keys)), err
}

// checkBeyondSample precedes the write of so many bytes of keys and values. If the first pass would exceed the room that a
// sampled plan has found, it compares the whole folder, and refuses the move unless the rest fits.
func (m *mover) checkBeyondSample(ctx context.Context, bytes int) error {
	if !m.isSampled || m.hasCompared {
		return nil
	}
	m.sampledBytes -= int64(bytes)
	if m.sampledBytes >= 0 {
		return nil
	}
	m.sampledBytes = math.MaxInt64
	defer m.progress.resume(m.progress.current())
	dry := &mover{Options: m.Options, Move: m.Move, agent: m.agent, operator: m.operator, progress: m.progress,
		replace: m.replace, view: m.view, marks: m.marks, locks: newLockState()}
	_, err := dry.pass(ctx, nil)
	return err
}

// checkHoldersAfterSample refuses a move with held locks of which a full plan would have warned.
func (m *mover) checkHoldersAfterSample(ctx context.Context) error {
	if !m.isSampled || m.includeLocked {
		return nil
	}
	found := m.findUnseenHolders(ctx)
	if len(found.Unseen) == 0 {
		return nil
	}
	return refuseKey("no gateway has seen the holder of the lock %s, so it may still use Consul directly, and the lock could "+
		"get two holders. ringkv adopt -dry-run names all such locks: restart their programs and standbys with a gateway's "+
		"address. If you are sure that they use a gateway, add -include-locked", found.Unseen[0])
}
