//go:build linux

package main

import (
	"context"
	"fmt"
	"strings"
)

// awake is the GODEBUG of all programs that are measured. It does to any Go program what SHIP in
// the Makefile does to ringkv's.
const awake = "schedtrace=2147483647"

// clusters are measured one by one, with nothing else on the machine.
var clusters = []struct {
	name, system string
	nodes, keys  int
}{
	{"ringkv, 3 nodes, 10,000 keys", "ringkv", 3, 10_000},
	{"ringkv, 5 nodes, 10,000 keys", "ringkv", 5, 10_000},
	{"ringkv, 9 nodes, 10,000 keys", "ringkv", 9, 10_000},
	{"ringkv, 3 nodes, 1 million keys", "ringkv", 3, 1_000_000},
	{"Consul KV, 10,000 keys", "consul", 3, 10_000},
	{"etcd, 10,000 keys", "etcd", 3, 10_000},
}

// measureClusters writes the table of their memory after a load of PUTs and GETs. The rates of that load are left out:
// they can be compared only if the systems take turns, as they do for the first tables.
func (b *bench) measureClusters(ctx context.Context) error {
	text := "\n| Alone on the machine | Memory |\n| --- | ---: |\n"
	for _, c := range clusters {
		if !strings.Contains(b.wanted, c.system) {
			continue
		}
		fmt.Println("alone on the machine:", c.name)
		one := bench{rounds: b.rounds, each: b.each, nodes: c.nodes, keys: c.keys, wanted: c.system,
			alone: true}
		if _, err := one.session(ctx); err != nil {
			return fmt.Errorf("%s: %w", c.name, err)
		}
		if len(one.systems) == 0 { // it isn't installed
			continue
		}
		text += fmt.Sprintf("| %s | %s MiB |\n", c.name, count(one.memory/(1<<20)))
	}
	return b.write("clusters", text+"\n"+machine()+"\n"+aclConditions+"\n\n")
}
