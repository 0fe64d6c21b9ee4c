package mirrors

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"sync"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/kv"
	"ringkv/gateway/formats/checkpoint"
	"ringkv/hashring/protocol/record"
)

// Checkpoints reads the checkpoints of a cluster, and is their prometheus.Collector. It is safe for concurrent use.
type Checkpoints struct {
	keys    kv.Reader
	scraped chan struct{} // wakes Run

	mu      sync.Mutex // guards the fields below
	known   byFolder   // is what scrapes get
	stepped byFolder   // has the steps since Run began its last read, which may miss them
}

// New returns the Checkpoints that are stored in keys. The metric needs Run.
func New(keys kv.Reader) *Checkpoints {
	return &Checkpoints{keys: keys, scraped: make(chan struct{}, 1), known: byFolder{}, stepped: byFolder{}}
}

// Read returns all checkpoints, sorted by folder. Each is at least as new as the last step that was acknowledged before.
func (s *Checkpoints) Read(ctx context.Context) (all []checkpoint.Checkpoint, _ error) {
	scanner := kv.Scanner{From: s.keys, Prefix: checkpoint.Prefix, Options: coordinator.ReadOptions{Values: true}}
	for page, err := range scanner.Pages(ctx) {
		if err != nil {
			return nil, err
		}
		for _, listed := range page.Keys {
			rec, err := s.recordOf(ctx, listed)
			if err != nil {
				return nil, err
			}
			c, err := parse(listed.Key, rec.Value)
			if err != nil { // the key is deleted by now, or a release without protected keys has let a client write it
				continue
			}
			c.Version = rec.Known()
			all = append(all, c)
		}
	}
	slices.SortFunc(all, func(a, b checkpoint.Checkpoint) int { return strings.Compare(a.Folder, b.Folder) })
	return all, nil
}

// recordOf returns the record of a listed key. A list has only the small values.
func (s *Checkpoints) recordOf(ctx context.Context, listed coordinator.Listed) (record.Record, error) {
	if listed.Record != nil {
		return *listed.Record, nil
	}
	return s.keys.Get(ctx, listed.Key, coordinator.ReadOptions{})
}

// parse returns the checkpoint in a value, provided that it belongs under this key.
func parse(key string, value []byte) (c checkpoint.Checkpoint, _ error) {
	err := json.Unmarshal(value, &c)
	switch {
	case err != nil:
		return c, err
	case c.Format < 1:
		return c, errors.New(`it has no "format"`)
	case checkpoint.Key(c.Folder) != key:
		return c, errors.New(`its "folder" is another one`)
	}
	return c, nil
}
