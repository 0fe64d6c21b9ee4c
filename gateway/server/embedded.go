package server

import (
	"context"
	"io"
	"log/slog"
	"time"

	"ringkv/gateway/program/settings"
	"ringkv/hashring/base/machine"
	"ringkv/hashring/base/poll"
)

// RunEmbedded runs a gateway within another program, on the machine of ctx, until ctx is done. Its other settings than flags
// are the defaults. It calls ready once it serves keys, and fails with that function's error.
func RunEmbedded(ctx context.Context, version string, flags settings.Flags, log *slog.Logger, ready func() error) error {
	cfg, err := parseConfig(machine.Of(ctx), nil, io.Discard)
	if err != nil {
		return err
	}
	cfg.Flags = flags
	cfg.version = version
	cfg.ready = ready
	return run(ctx, cfg, log)
}

// announceReadiness calls config.ready once /readyz would pass.
func (g *gateway) announceReadiness(ctx context.Context) error {
	for ; ctx.Err() == nil; poll.Pause(ctx, 5*time.Millisecond) {
		if g.whyNotReady(ctx) == "" {
			return g.cfg.ready()
		}
	}
	return nil
}
