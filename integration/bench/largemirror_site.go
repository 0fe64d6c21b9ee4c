//go:build linux

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"sync/atomic"
	"time"

	"ringkv/deploy/subprocess"
	"ringkv/gateway/formats/checkpoint"
	"ringkv/integration/harness/relay"
)

// regionRoundTrip is the simulated distance between a mirror's clusters.
const regionRoundTrip = 80 * time.Millisecond

// A site is one of a mirror's two clusters. It can be the source or the target, since a failback swaps the roles. Mirrors
// use its first gateway.
type site struct {
	*deployment
	vaultGateway endpoint // where the client sends its requests while it uses this site
	// readToken and writeToken have only that permission on the folder, as the manual asks of a source and of a target.
	readToken, writeToken string
	link                  *regionLink // leads from the other site to the first gateway
	idleGatewayMemory     float64     // the first gateway's resident bytes before any mirror
}

// newSite prepares a running cluster for mirrors. The caller cuts its link in the end.
func newSite(ctx context.Context, d *deployment, vaultGateway endpoint) (*site, error) {
	const rules = `key_prefix %q { policy = %q }`
	readToken, readErr := d.grant(ctx, fmt.Sprintf(rules, vaultFolder, "read"))
	writeToken, writeErr := d.grant(ctx, fmt.Sprintf(rules, vaultFolder, "write"))
	ports, portErr := subprocess.FreePorts(1)
	if err := errors.Join(readErr, writeErr, portErr); err != nil {
		return nil, err
	}
	d.servers().Settle(ctx)
	s := &site{deployment: d, vaultGateway: vaultGateway, readToken: readToken, writeToken: writeToken,
		link: &regionLink{addr: subprocess.Loopback(ports[0]), server: d.addr}, idleGatewayMemory: d.gateways[:1].Memory()}
	return s, s.link.connect()
}

// folderCommand returns a command of ringkv for the folder at this site.
func (s *site) folderCommand(command string, flags ...string) subprocess.Command {
	args := append([]string{command, "-gateway=" + s.addr}, flags...)
	return subprocess.Command{Name: "ringkv " + command, Path: filepath.Join(s.build, "ringkv"),
		Args: append(args, vaultFolder), Env: []string{"CONSUL_HTTP_TOKEN=" + s.writeToken},
		Log: filepath.Join(s.dir, command+".log")}
}

// mirrorCommand returns the command that copies the folder to this site.
func (s *site) mirrorCommand(from *site, flags ...string) subprocess.Command {
	c := s.folderCommand("mirror", append([]string{"-from=" + from.link.addr}, flags...)...)
	c.Env = append(c.Env, "RINGKV_FROM_TOKEN="+from.readToken)
	return c
}

// checkpoint returns the checkpoint of the site's only mirror.
func (s *site) checkpoint(ctx context.Context) (checkpoint.Checkpoint, error) {
	body, err := endpoint{s.addr, s.writeToken}.get(ctx, "/mirrors")
	if err != nil {
		return checkpoint.Checkpoint{}, err
	}
	var list checkpoint.List
	if err := json.Unmarshal(body, &list); err != nil {
		return checkpoint.Checkpoint{}, err
	}
	if len(list.Mirrors) != 1 {
		return checkpoint.Checkpoint{}, fmt.Errorf("the cluster has %d mirrors, want 1", len(list.Mirrors))
	}
	return list.Mirrors[0], nil
}

// A regionLink is a TCP proxy to a server in another region.
type regionLink struct {
	addr, server string
	bytes        atomic.Int64 // counts both directions, without the headers of TCP and IP
	stop         func()       // nil while the link is cut
}

func (l *regionLink) connect() error {
	listener, err := net.Listen("tcp", l.addr)
	if err != nil {
		return err
	}
	l.stop = relay.Serve(listener, l.server, func(net.Conn) (relay.Link, bool) {
		return relay.Link{RoundTrip: regionRoundTrip, Bytes: &l.bytes}, true
	})
	return nil
}

// cut closes all connections, and rejects new ones until connect.
func (l *regionLink) cut() {
	if l.stop != nil {
		l.stop()
		l.stop = nil
	}
}
