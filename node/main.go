// Kvnode is a storage node of ringkv. It holds replicas of a share of the keys and, like a gateway,
// serves requests for all keys over HTTP. Start reading at run.
package main

import (
	"context"
	"io"
	"os"
	"strings"

	"ringkv/gateway/settings"
)

// version is set by the linker, or else by main.
var version = "dev"

func main() {
	version = settings.Version(version)
	os.Exit(settings.Main("kvnode", version, os.Args[1:], os.Stdout, os.Stderr, start))
}

func start(args []string, out io.Writer) (func(context.Context) error, error) {
	if len(args) > 0 && !strings.HasPrefix(args[0], "-") {
		return command(args, out)
	}
	cfg, err := parseConfig(args, out)
	return func(ctx context.Context) error { return run(ctx, cfg, cfg.Logger(os.Stderr)) }, err
}
