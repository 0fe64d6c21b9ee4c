package server

import (
	"context"
	"fmt"
)

const welcome = `ringkv is ready at http://%[1]s: one node, with its data %[2]s. Ctrl-C stops it.

Store a value and read it back:

  curl -X PUT -d world http://%[1]s/kv/hello
  curl http://%[1]s/kv/hello

Tools for Consul's KV work as well:

  CONSUL_HTTP_ADDR=%[1]s consul kv get hello

Next: make demo starts three nodes and a gateway, with the web page, history and undo.
make run adds Consul. gateway/README.md has the API.
`

// greet prints the first commands to try once a node started with -dev serves requests.
func (n *node) greet(ctx context.Context) error {
	if !n.cfg.dev {
		return nil
	}
	for changed := n.Source.Subscribe(); n.Source.Waits() != ""; {
		select {
		case <-changed:
		case <-ctx.Done():
			return nil
		}
	}
	where := "in memory"
	if n.cfg.store != "memory" {
		where = "in " + n.cfg.data
	}
	_, err := fmt.Fprintf(n.cfg.out, welcome, n.Nodes[0], where)
	return err
}
