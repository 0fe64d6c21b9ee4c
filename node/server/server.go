// Package server is the program kvnode: its flags and commands, the wiring of its parts, and its status. It is a package
// of its own so that tests can run the shipped wiring. What it shares with a gateway is in package program.
//
// Start reading at run.
package server

import (
	"context"
	"io"
	"log/slog"
	"strings"

	"ringkv/gateway/program"
	"ringkv/gateway/program/settings"
	"ringkv/hashring/base/machine"
)

// Start parses the arguments of kvnode, and returns the function that runs it on m: a node until its context is done, or
// a command such as leave, which prints to out. For -h it writes the usage to out, and returns flag.ErrHelp.
func Start(m machine.Machine, version string, args []string, out io.Writer) (func(context.Context) error, error) {
	if len(args) > 0 && !strings.HasPrefix(args[0], "-") {
		call, err := parseOperatorCall(m, args, out)
		return func(ctx context.Context) error { return call.run(machine.With(ctx, m)) }, err
	}
	cfg, err := parseConfig(m, args, out)
	cfg.version, cfg.consulAddress = version, settings.ConsulAddress(m)
	m = m.WithMemoryLimit(int64(cfg.Memory))
	serve := run
	if cfg.dev {
		serve = runDev
	}
	return func(ctx context.Context) error {
		return program.WithLog(m, cfg.Flags, func(log *slog.Logger) error { return serve(machine.With(ctx, m), cfg, log) })
	}, err
}
