//go:build unix

// Program run is what `make run` starts: Consul, some nodes and a gateway on this machine.
// It says where they are and what to try, and stops them at Ctrl-C. Start reading at run.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net"
	"net/url"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"ringkv/deploy/process"
)

// A config holds the flags, and the locations of Consul and the executables.
type config struct {
	nodes       int
	nodePort    int // port of the first node; the other nodes use the next ones
	gatewayPort int
	consulPort  int    // Consul's HTTP port; RPC uses this port minus 200, gossip minus 199
	consul      string // host:port of a Consul that runs already; empty to start one
	data        string // directory for data and logs
	bin         string // directory of the programs
}

func main() {
	var cfg config
	flag.IntVar(&cfg.nodes, "nodes", 3, "number of nodes to start")
	flag.IntVar(&cfg.nodePort, "node-port", 5000, "port of the first node; the others follow")
	flag.IntVar(&cfg.gatewayPort, "gateway-port", 8001, "port of the gateway")
	flag.IntVar(&cfg.consulPort, "consul-port", 8500, "HTTP port of Consul")
	flag.StringVar(&cfg.data, "data", "data", "directory for data and logs")
	await := flag.String("await", "",
		"start nothing, but wait until these gateways serve: host:port,...")
	flag.Parse()
	cfg.findConsul()
	interrupted, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	self, err := os.Executable()
	cfg.bin = filepath.Dir(self)
	switch {
	case err != nil:
	case flag.NArg() > 0 || cfg.nodes < 1 || cfg.nodes > 50:
		err = errors.New("usage: run [-nodes 1 to 50] [flags]; run -h lists the flags")
	case *await != "":
		err = awaitGateways(interrupted, strings.Split(*await, ","))
	default:
		err = run(interrupted, cfg)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "run:", err)
		os.Exit(1)
	}
}

// findConsul uses the agent in CONSUL_HTTP_ADDR only if it is local: nodes that listen on loopback
// must not register in a remote Consul. Otherwise run starts its own agent, and the other CONSUL_
// variables, such as certificates, are unset because they aren't meant for it.
func (c *config) findConsul() {
	c.consul = os.Getenv("CONSUL_HTTP_ADDR")
	address := c.consul
	if !strings.Contains(address, "://") {
		address = "http://" + address
	}
	u, err := url.Parse(address)
	// README.md has clients find the gateway by the same variable.
	if err == nil && c.consul != "" && u.Port() != strconv.Itoa(c.gatewayPort) &&
		isLocal(u.Hostname()) {
		return
	}
	c.consul = ""
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "CONSUL_") {
			_ = os.Unsetenv(name) // it was set, so it can be
		}
	}
}

// isLocal reports whether host is this machine: only a local address can be bound.
func isLocal(host string) bool {
	listener, err := net.Listen("tcp", net.JoinHostPort(host, "0"))
	return err == nil && listener.Close() == nil
}

// stopTimeout is how long the processes of one stage get for a graceful shutdown.
const stopTimeout = time.Minute

// run starts the cluster, and stops it when ctx is done.
func run(ctx context.Context, cfg config) (err error) {
	if err := errors.Join(cfg.checkData(), cfg.checkPorts()); err != nil {
		return err
	}
	if err := os.MkdirAll(cfg.logs(), 0o755); err != nil {
		return err
	}
	c := &cluster{config: cfg, exited: make(chan *process.Process)}
	defer func() { err = errors.Join(err, c.stop()) }()
	if err := c.start(ctx); err != nil {
		if ctx.Err() != nil {
			return nil // Ctrl-C during the start
		}
		return fmt.Errorf("%w\nthe logs are in %s", err, cfg.logs())
	}
	fmt.Print(c.welcome())
	for running := len(c.all()); running > 0; running-- {
		select {
		case p := <-c.exited:
			fmt.Printf("%s has ended: %v. Its log: %s. To start it again:\n  %s\n",
				p.Name, p.State(), p.Log, commandLine(p.Command))
		case <-ctx.Done():
			return nil
		}
	}
	return errors.New("no program is left")
}

func (c config) logs() string { return filepath.Join(c.data, "log") }

func (c config) welcome() string {
	return fmt.Sprintf(`
ringkv is ready: %d nodes, a gateway and Consul.

  Write:  curl -X PUT -d myvalue1 http://localhost:%[2]d/kv/mykey1
  Read:   curl http://localhost:%[2]d/kv/mykey1
  Tools:  CONSUL_HTTP_ADDR=localhost:%[2]d consul kv get mykey1
  Look:   http://localhost:%[2]d/ in a browser: the ring, and the keys
  Break:  curl -X POST http://localhost:%[3]d/destroy, then read again
  Logs:   %[4]s
  Stop:   Ctrl-C. The data stays in %[5]s, and the next run uses it.

`, c.nodes, c.gatewayPort, c.nodePort+c.nodes-1, c.logs(), c.data)
}

// checkData returns an error if the data of an earlier run needs another number of nodes.
// With fewer nodes, some keys would lose most of their replicas.
func (c config) checkData() error {
	found := 0
	for n := 1; n <= 50; n++ {
		dir := filepath.Join(c.data, strconv.Itoa(c.nodePort+n-1))
		if _, err := os.Stat(dir); err == nil {
			found = n
		}
	}
	if found == 0 || found == c.nodes || found >= 3 && c.nodes > found {
		return nil
	}
	return fmt.Errorf("%s has the data of %d nodes: start as many (make run NODES=%[2]d), "+
		"or remove the data (rm -r %[1]s)", c.data, found)
}

// checkPorts returns an error that names the first port that is in use.
func (c config) checkPorts() error {
	ports := []int{c.gatewayPort}
	for i := range c.nodes {
		ports = append(ports, c.nodePort+i)
	}
	if c.consul == "" {
		ports = append(ports, c.consulPort, c.consulPort-200, c.consulPort-199)
	}
	for _, port := range ports {
		err := process.Listenable(port)
		if err != nil && port == c.consulPort {
			return fmt.Errorf("%w\nTo use the Consul that runs there: "+
				"CONSUL_HTTP_ADDR=localhost:%d make run", err, port)
		}
		if err != nil {
			return fmt.Errorf("%w\nFind the program with: lsof -nP -i :%d\n"+
				"Or use other ports: bin/run -h lists the flags", err, port)
		}
	}
	return nil
}

// commandLine returns a command in the form that a user can paste into a shell.
func commandLine(c process.Command) string {
	return strings.Join(append(append(c.Env, c.Path), c.Args...), " ")
}
