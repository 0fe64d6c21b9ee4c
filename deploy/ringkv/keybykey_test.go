package main

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"ringkv/gateway/changeset"
)

func TestKeyByKeyBoundsKeysAndBytesInFlight(t *testing.T) {
	value := changeset.Change{Value: make([]byte, keyByKeyBytes/4)}
	for name, tt := range map[string]struct {
		step guardedStep
		want int
	}{
		"small":     {guardedStep{}, keyByKeyConcurrency},
		"apply":     {guardedStep{Change: value}, 4},
		"mv":        {guardedStep{Target: &value, Replaces: keyByKeyBytes / 4}, 2},
		"undo":      {guardedStep{Restores: keyByKeyBytes / 4}, 4},
		"oversized": {guardedStep{Replaces: 2 * keyByKeyBytes}, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			var begun atomic.Int64
			answer := make(chan struct{})
			p := plan[struct{}]{call: call{quiet: true}, writeKey: func(context.Context, *guardedStep) (string, error) {
				begun.Add(1)
				<-answer
				return "", nil
			}}
			defer p.steps.Close()
			for range tt.want + 1 {
				if err := p.add(&tt.step); err != nil {
					t.Fatal(err)
				}
			}
			ended := make(chan error)
			go func() { ended <- p.commitKeyByKey(t.Context()) }()
			if synctest.Wait(); begun.Load() != int64(tt.want) {
				t.Errorf("%s: %d steps are in flight, want %d", name, begun.Load(), tt.want)
			}
			close(answer)
			if err := <-ended; err != nil || p.done != p.todo {
				t.Errorf("%s: %d of %d steps are done: %v", name, p.done, p.todo, err)
			}
		})
	}
}
