// Package server is the program kvgateway: its flags, the wiring of its parts, and the routes that are about the gateway
// itself. It is a package of its own so that tests can run the shipped wiring. What it shares with a node is in package
// program.
//
// Start reading at run.
package server

import (
	"context"
	"io"
	"log/slog"

	"ringkv/gateway/program"
	"ringkv/gateway/program/settings"
	"ringkv/hashring/base/machine"
)

// Start parses the arguments of kvgateway, and returns the function that runs it on m until its context is done. For -h
// it writes the usage to out, and returns flag.ErrHelp.
func Start(m machine.Machine, version string, args []string, out io.Writer) (func(context.Context) error, error) {
	cfg, err := parseConfig(m, args, out)
	cfg.version, cfg.consulAddress = version, settings.ConsulAddress(m)
	m = m.WithMemoryLimit(int64(cfg.Memory))
	return func(ctx context.Context) error {
		return program.WithLog(m, cfg.Flags, func(log *slog.Logger) error { return run(machine.With(ctx, m), cfg, log) })
	}, err
}
