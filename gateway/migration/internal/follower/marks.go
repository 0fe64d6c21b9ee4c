package follower

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/kv"
	"ringkv/gateway/core/ownership"
	"ringkv/hashring/protocol/record"
)

// This file reads the marks that ringkv release of 0.13 has stored as hidden keys. Each key is a part of one release's list, and its value has eight
// big-endian bytes for each mark:
//
//	.ringkv/writers/marks/TURN/NAME/PARTS/PART     the release's turn and ownership.ListName, and the number of its parts

const (
	// MarksPrefix is the folder of all lists.
	MarksPrefix = record.WritersPrefix + "marks/"

	markSize = 8
	// concurrentParts is the number of parts that are deleted together.
	concurrentParts = 4
)

// A markPart is what the name of a stored part says.
type markPart struct {
	turn        int
	list        string
	parts, part int
}

func (p markPart) key() string {
	return fmt.Sprintf("%s%d/%s/%d/%d", MarksPrefix, p.turn, p.list, p.parts, p.part)
}

func parseMarkPart(key string) (p markPart, ok bool) {
	fields := strings.ReplaceAll(strings.TrimPrefix(key, MarksPrefix), "/", " ")
	_, err := fmt.Sscan(fields, &p.turn, &p.list, &p.parts, &p.part)
	return p, err == nil && p.key() == key
}

// ReadMarks returns the lists of all releases.
func (f *Follower) ReadMarks(ctx context.Context, view *ownership.View) (ownership.Marks, error) {
	marks, found := ownership.Marks{}, map[string]int{}
	if view.Table.Folders.LastTurn() == 0 {
		return marks, nil
	}
	scan := kv.Scanner{From: f.Store, Prefix: MarksPrefix, Options: coordinator.ReadOptions{Values: true}}
	values := kv.NewFetcher(f.Store, consistent, nil)
	for page, err := range scan.Pages(ctx) {
		if err != nil {
			return nil, err
		}
		for rec, err := range values.Records(ctx, page.Keys) {
			if err != nil {
				return nil, err
			}
			part, ok := parseMarkPart(rec.Key)
			if !ok || len(rec.Value)%markSize != 0 {
				continue
			}
			list := marks[part.list]
			for raw := range slices.Chunk(rec.Value, markSize) {
				list.Sorted = append(list.Sorted, ownership.Mark(binary.BigEndian.Uint64(raw)))
			}
			found[part.list]++
			list.IsComplete = found[part.list] == part.parts
			marks[part.list] = list
		}
	}
	for _, list := range marks {
		slices.Sort(list.Sorted)
	}
	return marks, nil
}

// SweepMarks deletes the lists that no folder needs. A released folder needs that of its release, until it is Marked. An adopted
// one may need any from before its adoption: see ownership.Marks.WasInBothStores.
func (f *Follower) SweepMarks(ctx context.Context) error {
	scan := kv.Scanner{From: f.Store, Prefix: MarksPrefix}
	for page, err := range scan.Pages(ctx) {
		if err != nil || (len(page.Keys) == 0 && page.Next == "") {
			return err
		}
		// The table is read after the page, since a release is in the table before it has a list.
		view, err := f.Read(ctx)
		if err != nil {
			return err
		}
		inUse, lastAdoption := map[string]bool{}, 0
		for _, entry := range view.Table.Folders {
			if !entry.Marked {
				inUse[ownership.ListName(entry.Release)] = true
			}
			if entry.IsAdopted() {
				lastAdoption = max(lastAdoption, entry.Turn)
			}
		}
		deletes, running := errgroup.WithContext(ctx)
		deletes.SetLimit(concurrentParts)
		for _, k := range page.Keys {
			if part, ok := parseMarkPart(k.Key); ok && !inUse[part.list] && part.turn > lastAdoption {
				deletes.Go(func() error {
					_, _, err := f.Store.Delete(running, k.Key)
					return err
				})
			}
		}
		if err := deletes.Wait(); err != nil {
			return err
		}
	}
	return nil
}
