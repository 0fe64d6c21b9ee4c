// Kvgateway is the stateless front end of ringkv. It serves the HTTP API for all keys, and
// coordinates quorum reads and writes on the nodes. Start reading at run.
package main

import (
	"context"
	"io"
	"os"

	"ringkv/gateway/settings"
)

// version is set by the linker, or else by main.
var version = "dev"

func main() {
	version = settings.Version(version)
	os.Exit(settings.Main("kvgateway", version, os.Args[1:], os.Stdout, os.Stderr, start))
}

func start(args []string, out io.Writer) (func(context.Context) error, error) {
	cfg, err := parseConfig(args, out)
	return func(ctx context.Context) error { return run(ctx, cfg, cfg.Logger(os.Stderr)) }, err
}
