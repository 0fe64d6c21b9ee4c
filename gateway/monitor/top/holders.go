package top

import (
	"cmp"
	"context"
	"unique"

	"ringkv/hashring/base/limits/clients"
)

// A client is a Holder from so many connections on, or from so many bytes. Below that, it is no burden.
const (
	manyConnections = 100
	muchMemory      = 1 << 20
	// connectionBytes is about what a connection costs, for the order of the holders.
	connectionBytes = 30_000
)

// A Holder is a client that holds many connections or much memory now. A client that leaks them has no rate.
type Holder struct {
	Address     string `json:"address"` // as in Client
	UserAgent   string `json:"user_agent"`
	Token       string `json:"token"`
	Connections int64  `json:"connections"`
	Waiting     int64  `json:"waiting"` // the part of Connections that is in blocking queries and streams
	Bytes       int64  `json:"inflight_bytes"`
}

func (h Holder) weight() float64 {
	return float64((h.Connections+h.Waiting)*connectionBytes + h.Bytes)
}

// holders returns the clients that hold most at this gateway.
func (s *Sketch) holders(ctx context.Context) []Holder {
	if s.Clients == nil {
		return []Holder{}
	}
	found, weights := map[*clients.Client]Holder{}, map[*clients.Client]float64{}
	for _, c := range s.Clients.All() {
		h := Holder{Connections: c.Connections(), Waiting: c.Waiting.Load(), Bytes: c.Memory.Load()}
		if h.Connections >= manyConnections || h.Bytes >= muchMemory {
			found[c], weights[c] = h, h.weight()
		}
	}
	largest := busiest(weights, maxShown, func(a, b *clients.Client) int { return cmp.Compare(a.Address(), b.Address()) })
	senders := make([]client, len(largest))
	for i, c := range largest {
		senders[i] = client{c.Address(), c.UserAgent(), unique.Make(c.Token())}
	}
	var holders []Holder
	for i, description := range s.describe(ctx, senders) {
		h := found[largest[i]]
		h.Address, h.UserAgent, h.Token = s.addressOf(senders[i]), Printable(senders[i].userAgent), description
		holders = append(holders, h)
	}
	return mergeHolders(holders)
}

// mergeHolders adds up the rows of each client, and returns those that hold most.
func mergeHolders(rows []Holder) []Holder {
	sums, weights := map[Client]Holder{}, map[Client]float64{}
	for _, h := range rows {
		name := Client{Address: h.Address, UserAgent: h.UserAgent, Token: h.Token}
		sum := sums[name]
		h.Connections += sum.Connections
		h.Waiting += sum.Waiting
		h.Bytes += sum.Bytes
		sums[name], weights[name] = h, h.weight()
	}
	holders := []Holder{}
	for _, name := range busiest(weights, maxShown, compareClients) {
		holders = append(holders, sums[name])
	}
	return holders
}
