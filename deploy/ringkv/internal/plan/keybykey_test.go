package plan

import (
	"context"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/formats/changeset"
)

// A blockedRoute calls write for each key.
type blockedRoute struct {
	route
	write func()
}

func (r blockedRoute) writeKey(context.Context, *Step) (string, error) {
	r.write()
	return "", nil
}

func TestKeyByKeyBoundsKeysAndBytesInFlight(t *testing.T) {
	value := changeset.Change{Value: make([]byte, keyByKeyBytes/4)}
	for name, tt := range map[string]struct {
		step Step
		want int
	}{
		"small":     {Step{}, keyByKeyConcurrency},
		"apply":     {Step{Change: value}, 4},
		"mv":        {Step{Target: &value, Replaces: keyByKeyBytes / 4}, 2},
		"undo":      {Step{Restores: keyByKeyBytes / 4}, 4},
		"oversized": {Step{Replaces: 2 * keyByKeyBytes}, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			var begun atomic.Int64
			answer := make(chan struct{})
			p := Plan{Console: &output.Console{Err: io.Discard}, Quiet: true,
				route: blockedRoute{write: func() {
					begun.Add(1)
					<-answer
				}}}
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
