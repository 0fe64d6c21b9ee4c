//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"ringkv/deploy/subprocess"
)

// This file is `make demo`: a cluster with a fixed list of nodes instead of Consul, and a tour of it.

const (
	// demoNodePort avoids the nodes of `make run`, and AirPlay, which has port 5000 on macOS.
	demoNodePort = 8011

	// The tour deletes this key and restores it. The demo creates it, because the undo command has
	// to name a time at which the key existed, and is printed before the user has written anything.
	sampleKey, sampleValue = "app/db/host", "db1.internal"
)

// isolateDemo separates the demo from `make run` and from the user's own clusters: it gets its own
// data directory, and inherits none of the variables that configure nodes and gateways.
func (c *config) isolateDemo() {
	c.data = filepath.Join(c.data, "demo")
	c.consulVariables = unsetVariables("CONSUL_HTTP_")
	unsetVariables("CONSUL_") // the rest includes CONSUL_IMAGE, which make itself sets
	unsetVariables("RINGKV_")
}

// nodesFlag returns the fixed list that the nodes and the gateway use instead of Consul.
func (c config) nodesFlag() string {
	var addrs []string
	for _, port := range c.nodePorts() {
		addrs = append(addrs, subprocess.Loopback(port))
	}
	return "-nodes=" + strings.Join(addrs, ",")
}

// checkDemoData returns an error if the data directory belongs to another list of nodes. In a fixed
// list a node's address is its id, so another list would look for keys on the wrong nodes.
func (c config) checkDemoData() error {
	entries, err := os.ReadDir(c.data)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	var ports []int
	for _, entry := range entries {
		if port, err := strconv.Atoi(entry.Name()); err == nil {
			ports = append(ports, port)
		}
	}
	slices.Sort(ports)
	if len(ports) == 0 || slices.Equal(ports, c.nodePorts()) {
		return nil
	}
	return fmt.Errorf("%s has the data of nodes on the ports %v: start the same nodes "+
		"(make demo ARGS='-node-port %d -nodes %d'), or remove the data (rm -r %s)",
		c.data, ports, ports[0], len(ports), shellQuote(c.data))
}

// prepareDemo creates the sample key unless it exists, and succeeds once every command of the tour
// can: all replicas are in sync, and a point-in-time read finds the key.
func (c *cluster) prepareDemo(ctx context.Context) error {
	gateway := "http://" + subprocess.Loopback(c.gatewayPort)
	var status struct{ State, Summary string }
	if err := subprocess.Ask(ctx, "GET", gateway+"/cluster", "", &status); err != nil {
		return err
	}
	if status.State != "well" {
		return errors.New(status.Summary)
	}
	err := subprocess.Ask(ctx, "PUT", gateway+"/v1/kv/"+sampleKey+"?cas=0", sampleValue, nil)
	if err != nil {
		return err
	}
	c.readyAt = time.Now().UTC().Format(time.RFC3339)
	return subprocess.Ask(ctx, "GET", gateway+"/at/"+c.readyAt+"/kv/"+sampleKey, "", nil)
}

// restartCommand returns the shell command that has this process restart its dead children. A node
// that the user started by hand would inherit the user's variables, and survive Ctrl-C.
func restartCommand() string { return fmt.Sprint("kill -USR1 ", os.Getpid()) }

// In tour, the lines that are indented are commands. Each ringkv command names the gateway, because
// the variables of the second terminal may point to a production cluster.
const tour = `
ringkv is ready: $nodes nodes on disk and a gateway. Its web page is http://$gateway/

Try this in a second terminal:
    $setup
Write a key, and list the keys:
    bin/ringkv put app/greeting hello -gateway $gateway
    bin/ringkv ls app/ -gateway $gateway
Kill a node. The key is still there, and after a second or two the status shows the failure:
    curl -X POST http://$victim/destroy
    bin/ringkv get app/greeting -gateway $gateway
    bin/ringkv status -gateway $gateway
Have the demo start that node again:
    $restart
Delete the sample key, look at the history, and undo the deletion:
    bin/ringkv rm $key -gateway $gateway
    bin/ringkv log app/ -gateway $gateway
    bin/ringkv diff -since $ready app/ -gateway $gateway
    bin/ringkv undo -to $ready $key -gateway $gateway
Watch the folder while you change a key on the web page. Ctrl-C ends the watch:
    bin/ringkv watch app/ -gateway $gateway

Here, Ctrl-C stops the demo. Its data and logs stay in $data for the next run.

`

// demoWelcome returns the tour with this cluster's addresses.
func (c *cluster) demoWelcome() (string, error) {
	dir, err := os.Getwd()
	setup := "cd " + shellQuote(dir)
	// -gateway doesn't override CONSUL_HTTP_SSL or a token, with which ringkv would fail here.
	if len(c.consulVariables) > 0 {
		setup += "\n    unset " + strings.Join(c.consulVariables, " ")
	}
	values := map[string]string{
		"nodes": strconv.Itoa(c.nodes), "gateway": subprocess.Loopback(c.gatewayPort),
		"victim": subprocess.Loopback(c.nodePort + c.nodes - 1), "restart": restartCommand(),
		"setup": setup, "key": sampleKey, "ready": c.readyAt, "data": c.data,
	}
	return os.Expand(tour, func(name string) string { return values[name] }), err
}
