package diagnosis

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"ringkv/hashring/base/humantext"
)

// maxListedGateways bounds Gateways.Listed, since a fleet has thousands.
const maxListedGateways = 20

// Gateways are those that Consul lists, except those that were stopped in order.
type Gateways struct {
	Up   int `json:"up"`
	Down int `json:"down"`
	// Listed has the first ones by ID. Those that are down come first.
	Listed []Gateway `json:"listed"`
}

// A Gateway is down if it fails a check in Consul.
type Gateway struct {
	ID      string `json:"id"`
	Address string `json:"address"`
	State   string `json:"state"` // up or down
}

// SumUpGateways takes the gateways that pass their checks, and the others.
func SumUpGateways(up, down []Gateway) *Gateways {
	g := &Gateways{Up: len(up), Down: len(down), Listed: []Gateway{}}
	g.list(down, "down")
	g.list(up, "up")
	return g
}

func (g *Gateways) list(some []Gateway, state string) {
	some = slices.SortedFunc(slices.Values(some), func(a, b Gateway) int { return cmp.Compare(a.ID, b.ID) })
	for _, gateway := range some[:min(len(some), maxListedGateways-len(g.Listed))] {
		gateway.State = state
		g.Listed = append(g.Listed, gateway)
	}
}

// Todos returns the advice on the gateways that are down. It doesn't change the Level, which is about copies of keys.
func (g *Gateways) Todos() []Todo {
	if g == nil || g.Down == 0 {
		return nil
	}
	var some []string
	for _, gateway := range g.Listed[:min(g.Down, len(g.Listed))] {
		some = append(some, printable(gateway.ID)+" at "+printable(gateway.Address))
	}
	return []Todo{{"a gateway is down, or fails a check: " + humantext.AndMore(strings.Join(some, ", "), g.Down-len(some)),
		"restart that gateway, or give its clients another address. If it is gone for good, deregister it in Consul"}}
}

func (g *Gateways) sentence() string {
	var some []string
	for _, gateway := range g.Listed {
		some = append(some, fmt.Sprintf("%s (%s)", printable(gateway.ID), gateway.State))
	}
	return "Gateways: " + humantext.AndMore(strings.Join(some, ", "), g.Up+g.Down-len(some)) + "."
}
