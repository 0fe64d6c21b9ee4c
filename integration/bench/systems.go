//go:build linux

package main

import (
	"context"
	"fmt"
	"net/url"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"ringkv/deploy/subprocess"
)

// manyConnections is a flag for Consul, which by default takes 200 connections from one address.
const manyConnections = "-hcl=limits { http_max_conns_per_client = 8192 }"

// A system is one column of the tables.
type system struct {
	name      string
	label     string           // replaces name in the table of -headline, which doesn't describe the setups
	grpc      bool             // the system is asked by etcdload, not by wrk
	apart     bool             // each client of etcdload has a connection of its own
	variant   bool             // this column is the previous system, asked in another way
	nativeAPI bool             // the system is asked at /kv/, which serves single keys only
	streams   bool             // the system can send the changes of a folder without the other keys
	tokens    clientTokens     // empty for etcd
	programs  pids             // all that it consists of
	listed    map[workload]int // how many prefixes each row of first-time lists has used
	// url is what the keys are below, or where etcd is. It is an error while the system isn't whole.
	url func(context.Context) (string, error)
}

// does says whether a workload makes sense for a system.
func (s system) does(w workload) bool {
	switch {
	case s.nativeAPI:
		return !w.usesFolders() && !w.consistent
	case w.what == "watch-stream", w.what == "watch-stream-key":
		return s.streams
	case w.what == "watch-key", w.what == "watch-folder":
		return !s.grpc // etcd has no blocking queries
	}
	return !s.apart || w.clients > 1
}

// endpoints returns where the readers and the writers send their requests, for a result of s.url.
func (s system) endpoints(at string) (reader, writer endpoint, err error) {
	parsed, err := url.Parse(at)
	if err != nil {
		return reader, writer, err
	}
	return endpoint{parsed.Host, s.tokens.reader}, endpoint{parsed.Host, s.tokens.writer}, nil
}

// await waits until a system is whole.
func (b *bench) await(ctx context.Context, s system) (url string, err error) {
	err = subprocess.Await(ctx, s.name+" is whole", func(ctx context.Context) (err error) {
		url, err = s.url(ctx)
		return err
	}, b.processes...)
	return url, err
}

// startSystems starts those that are asked for and installed.
func (b *bench) startSystems(ctx context.Context) error {
	for _, s := range []struct {
		name, program string
		start         func(context.Context) (system, error)
	}{
		{"ringkv", "consul", b.startRingkv},
		{"consul", "consul", b.startConsul},
		{"etcd", "bin/etcd", b.startEtcd},
	} {
		if !strings.Contains(b.wanted, s.name) {
			continue
		}
		if _, err := exec.LookPath(s.program); err != nil {
			fmt.Printf("%s is left out: %v\n", s.name, err)
			continue
		}
		others := len(b.processes)
		started, err := s.start(ctx)
		if err == nil {
			_, err = b.await(ctx, started)
		}
		if err != nil {
			return err
		}
		started.programs = b.processes[others:].pids()
		started.listed = map[workload]int{}
		b.systems = append(b.systems, started)
		switch {
		case b.alone || (b.headline && s.name != "etcd"):
		case s.name == "ringkv":
			b.systems = append(b.systems, started.native())
		case s.name == "consul":
			if started, err = b.throughAgent(started); err != nil {
				return err
			}
			b.systems = append(b.systems, started)
		case s.name == "etcd":
			started.name, started.apart, started.variant = "etcd, a connection each", true, true
			started.label = started.name
			b.systems = append(b.systems, started)
		}
	}
	return nil
}

// startRingkv starts nodes, a gateway, and a Consul of their own.
func (b *bench) startRingkv(ctx context.Context) (system, error) {
	d := &deployment{build: defaultPrograms, tokens: true, dir: b.dir}
	err := d.startConsul(ctx, false)
	if err == nil {
		err = d.startRingkvWith(ctx, b.nodes, fmt.Sprint("-replicas=", min(3, b.nodes)))
	}
	b.processes = slices.Concat(b.processes, d.agent, d.nodes, d.gateways)
	url := "http://" + d.addr
	return system{name: "ringkv", streams: true, tokens: d.clientTokens(),
		url: func(ctx context.Context) (string, error) {
			var ring struct{ Nodes []any }
			err := subprocess.Ask(ctx, "GET", url+"/ring", "", &ring)
			if err == nil && len(ring.Nodes) != b.nodes {
				err = fmt.Errorf("%d of %d nodes pass", len(ring.Nodes), b.nodes)
			}
			return url + "/v1/kv/", err
		}}, err
}

// native is ringkv, asked by its own API.
func (s system) native() system {
	compatible := s.url
	s.name, s.variant, s.nativeAPI = "ringkv /kv/", true, true
	s.url = func(ctx context.Context) (string, error) {
		url, err := compatible(ctx)
		return strings.TrimSuffix(url, "/v1/kv/") + "/kv/", err
	}
	return s
}

// mainSystems returns the columns that aren't variants.
func (b *bench) mainSystems() (columns []int) {
	for i, s := range b.systems {
		if !s.variant {
			columns = append(columns, i)
		}
	}
	return columns
}

// startConsul starts three servers. The leader is asked, which is the shortest way there is.
func (b *bench) startConsul(ctx context.Context) (system, error) {
	d := &deployment{dir: b.dir}
	servers, err := d.startSecuredConsuls(ctx)
	b.consuls = servers
	b.processes = append(b.processes, d.agent...)
	return system{name: "Consul KV", label: "Consul's leader", tokens: d.clientTokens(),
		url: func(ctx context.Context) (string, error) {
			addr, err := leader(ctx, servers)
			return "http://" + addr + "/v1/kv/", err
		}}, err
}

// agentColumn is how a fleet asks Consul: each machine has an agent, which passes requests on to the servers.
const agentColumn = "Consul through a client agent"

// throughAgent starts a client agent, and returns Consul as it is asked there.
func (b *bench) throughAgent(s system) (system, error) {
	agent, err := startClientAgent(b.consuls[0], &b.processes)
	direct := s.url
	s.name, s.variant, s.listed = agentColumn, true, map[workload]int{}
	s.programs = slices.Concat(s.programs, b.processes[len(b.processes)-1:].pids())
	s.url = func(ctx context.Context) (string, error) {
		_, err := direct(ctx)
		if err == nil {
			err = subprocess.Ask(ctx, "GET", "http://"+agent.Addr()+"/v1/status/leader", "", nil)
		}
		return "http://" + agent.Addr() + "/v1/kv/", err
	}
	return s, err
}

// startClientAgent starts an agent that has the settings of a server, and joins its cluster as a client.
func startClientAgent(server subprocess.Consul, into *meter) (subprocess.Consul, error) {
	ports, err := subprocess.FreePorts(3)
	if err != nil {
		return subprocess.Consul{}, err
	}
	agent := subprocess.Consul{Name: "consul-client", Dir: server.Dir, Ports: [3]int(ports),
		Args: slices.Concat(server.Args, []string{"-server=false", "-bootstrap-expect=0"})}
	command, err := agent.Command()
	if err != nil {
		return agent, err
	}
	return agent, into.start(command)
}

// startConsulServers starts three servers with their data below dir, and further flags.
func startConsulServers(dir string, into *meter, flags ...string) ([]subprocess.Consul, error) {
	servers, commands, err := consulServers(dir, 3, flags...)
	if err != nil {
		return nil, err
	}
	return servers, into.startAll(commands)
}

// consulServers returns the n servers of a cluster, and what starts them.
func consulServers(dir string, n int, flags ...string) (servers []subprocess.Consul, all []subprocess.Command, err error) {
	ports, err := subprocess.FreePorts(3 * n)
	if err != nil {
		return nil, nil, err
	}
	for i := range n {
		c := subprocess.Consul{
			Name: fmt.Sprintf("consul-%d", i+1), Dir: dir, Ports: [3]int(ports[3*i : 3*i+3]),
			Args: append([]string{
				fmt.Sprint("-bootstrap-expect=", n), "-retry-join=" + subprocess.Loopback(ports[2]),
				"-retry-interval=1s",
				manyConnections,
			}, flags...),
		}
		command, err := c.Command()
		if err != nil {
			return nil, nil, err
		}
		servers, all = append(servers, c), append(all, command)
	}
	return servers, all, nil
}

// leader returns the HTTP address of the server that leads, once all servers are there.
func leader(ctx context.Context, servers []subprocess.Consul) (string, error) {
	var leads string
	var peers []string
	status := "http://" + servers[0].Addr() + "/v1/status/"
	if err := subprocess.Ask(ctx, "GET", status+"leader", "", &leads); err != nil {
		return "", err
	}
	if err := subprocess.Ask(ctx, "GET", status+"peers", "", &peers); err != nil {
		return "", err
	}
	for _, s := range servers {
		if len(peers) == len(servers) && strings.HasSuffix(leads, fmt.Sprint(":", s.Ports[1])) {
			return s.Addr(), nil
		}
	}
	return "", fmt.Errorf("Consul's leader is %q, and %d of %d servers are there", leads,
		len(peers), len(servers))
}

// startEtcd starts three members. The leader is asked.
func (b *bench) startEtcd(context.Context) (system, error) {
	addrs, commands, err := etcdMembers(b.dir, 3)
	if err != nil {
		return system{}, err
	}
	return system{name: "etcd", label: "etcd, one connection", grpc: true, streams: true,
		url: func(ctx context.Context) (string, error) {
			addr, err := etcdLeader(ctx, addrs)
			return "http://" + addr, err
		}}, b.processes.startAll(commands)
}

// etcdMembers returns where clients reach the n members of a cluster, and what starts them.
func etcdMembers(dir string, n int) (addrs []string, commands []subprocess.Command, err error) {
	ports, err := subprocess.FreePorts(2 * n)
	if err != nil {
		return nil, nil, err
	}
	url := func(i int) string { return "http://" + subprocess.Loopback(ports[i]) }
	var peers []string
	for i := range n {
		addrs, peers = append(addrs, subprocess.Loopback(ports[i])), append(peers, fmt.Sprintf("etcd-%d=%s", i, url(i+n)))
	}
	for i := range n {
		name := fmt.Sprintf("etcd-%d", i)
		commands = append(commands, subprocess.Command{
			Name: name, Path: "bin/etcd", Log: filepath.Join(dir, name+".log"),
			Args: []string{
				"--name=" + name, "--data-dir=" + filepath.Join(dir, name),
				"--listen-client-urls=" + url(i), "--advertise-client-urls=" + url(i),
				"--listen-peer-urls=" + url(i+n), "--initial-advertise-peer-urls=" + url(i+n),
				"--initial-cluster=" + strings.Join(peers, ","), "--initial-cluster-state=new",
				"--auto-compaction-mode=revision", "--auto-compaction-retention=1000",
				"--quota-backend-bytes=8589934592", // the most that its documentation suggests
			},
		})
	}
	return addrs, commands, nil
}

// etcdLeader returns the one of addrs whose member leads.
func etcdLeader(ctx context.Context, addrs []string) (string, error) {
	for _, addr := range addrs {
		var status struct {
			Header struct {
				Member string `json:"member_id"`
			}
			Leader string
		}
		ask := "http://" + addr + "/v3/maintenance/status"
		if err := subprocess.Ask(ctx, "POST", ask, "{}", &status); err != nil {
			return "", err
		}
		if status.Leader == status.Header.Member {
			return addr, nil
		}
	}
	return "", fmt.Errorf("no member of etcd leads")
}
