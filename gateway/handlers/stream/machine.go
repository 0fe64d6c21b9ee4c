package stream

import (
	"context"
	"time"

	"ringkv/gateway/handlers/canary"
)

// This file lets a stream below /as/MACHINE follow the rollouts of its machine. The start of a wave, and a rollback, are
// changes like any other, so the client stays connected.

// openView sets s.shown to what the stream's machine sees now. Call it before a read that begins afterwards: an earlier
// one may lack the commit of a rollout that has ended, and the client would go back to the old values for a moment.
func (s *stream) openView(ctx context.Context) error {
	machine := canary.MachineOf(ctx)
	if machine == nil {
		return nil
	}
	view, err := machine.Read(ctx, s.folder, !s.isKey())
	if err != nil {
		return err
	}
	s.closeView()
	s.view, s.shown, s.outdated = view, s.store.With(view.Layers), view.Outdated
	if s.once {
		view.Note(ctx, canary.Query{Client: s.client})
	}
	return nil
}

func (s *stream) closeView() {
	if s.view != nil {
		s.view.Close()
	}
}

// noteWatch tells the rollouts that the client has been sent what its machine sees, and is still connected.
func (s *stream) noteWatch(ctx context.Context) {
	if s.view == nil {
		return
	}
	s.view.Note(ctx, canary.Query{Client: s.client, Pause: func(d time.Duration) {
		select {
		case <-time.After(d):
		case <-s.outdated.Done():
		case <-ctx.Done():
		}
	}})
}
