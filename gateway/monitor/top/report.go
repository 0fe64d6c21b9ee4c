package top

import (
	"cmp"
	"context"
	"maps"
	"math"
	"net/netip"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

const (
	// maxNames bounds the keys, and the folders, of a Report. It is more than people want to see, since the sums
	// over all gateways and the choice for a token are made from these. A sum can still be too low: a gateway
	// adds nothing for a name that isn't on its own list.
	maxNames = 100
	maxShown = 20 // rows of each list in a Brief report, and clients in any
	// maxDepth is how many of the folders above a key count its requests, from the root down.
	maxDepth = 8
	// enoughEvidence is how many samples of busy seconds a row needs. With fewer, any key or client that happened
	// to be drawn would pass for a busy one.
	enoughEvidence = 5
	// bytesOfRequest is how many bytes cost about as much as one request, for the order of the rows.
	bytesOfRequest = 10_000
)

// A Report is the response of /top. Its lists are sorted, busiest first, and never nil.
type Report struct {
	Seconds  int      `json:"seconds"`  // the window that the rates are the mean of
	Gateways int      `json:"gateways"` // how many gateways the report covers
	Silent   []string `json:"silent"`   // the gateways that it lacks, each with the reason
	Requests float64  `json:"requests_per_second"`
	Keys     []Key    `json:"keys"`
	Folders  []Folder `json:"folders"`
	Clients  []Client `json:"clients"`
	Holders  []Holder `json:"holders"`
	// Restricted is true if the caller may not read all keys. The report then has no Clients and no Holders.
	Restricted bool `json:"restricted,omitempty"`
}

// A Key is the load of the requests that name one key.
type Key struct {
	Name string `json:"key"`
	Load
}

// A Folder is the load of all keys below a folder, and of the requests for it as a whole, such as lists. For
// those, Name may be any prefix, and is empty for all keys.
type Folder struct {
	Name string `json:"folder"`
	Load
}

// A Load is the traffic of a key or a folder.
type Load struct {
	Reads          float64 `json:"reads_per_second"`
	Writes         float64 `json:"writes_per_second"`
	Bytes          float64 `json:"bytes_per_second"`
	Client         string  `json:"client"` // the address and the user agent of the busiest client
	ClientRequests float64 `json:"client_requests_per_second"`
}

func (l Load) requests() float64 { return round(l.Reads + l.Writes) }

// A Client is an address with a user agent and a token.
type Client struct {
	Address   string  `json:"address"` // a loopback address ends in @ and its gateway's ID
	UserAgent string  `json:"user_agent"`
	Token     string  `json:"token"` // the token's description
	Requests  float64 `json:"requests_per_second"`
	Bytes     float64 `json:"bytes_per_second"`
}

// A flow is the rates of a client.
type flow struct{ requests, bytes float64 }

func (f flow) plus(other flow) flow { return flow{f.requests + other.requests, f.bytes + other.bytes} }

func (f flow) weight() float64 { return f.requests + f.bytes/bytesOfRequest }

// busiestClients returns the keys of the maxShown heaviest flows. tie orders equal ones.
func busiestClients[K comparable](flows map[K]flow, tie func(a, b K) int) []K {
	weights := make(map[K]float64, len(flows))
	for c, f := range flows {
		weights[c] = f.weight()
	}
	return busiest(weights, maxShown, tie)
}

// Report returns the load of this gateway. It may ask Consul for the descriptions of tokens, and leaves out those
// that it doesn't have when ctx is done.
func (s *Sketch) Report(ctx context.Context) Report {
	keys, folders, clients := tallies{}, tallies{}, map[client]flow{}
	labels, evidenceOf, requests := map[client]string{}, map[client]int{}, 0.0
	s.each(func(one *sample, weight float64) {
		from, rate, evidence := one.client.Value(), weight/window, 1
		if weight < 2 { // most requests of that second were kept
			evidence = enoughEvidence
		}
		if !one.isPart {
			requests += rate
			clients[from] = clients[from].plus(flow{rate, rate * float64(one.bytes)})
			evidenceOf[from] += evidence
		}
		name := string(one.name)
		if one.kind == unnamed || !utf8.ValidString(name) {
			return
		}
		if labels[from] == "" {
			labels[from] = strings.TrimSpace(s.addressOf(from) + " " + Printable(from.userAgent))
		}
		load := Load{Reads: rate, Bytes: rate * float64(one.bytes), Client: labels[from], ClientRequests: rate}
		if one.write {
			load.Reads, load.Writes = 0, rate
		}
		if one.kind == oneKey && name != "" {
			keys.add(name, load, evidence)
		} else if one.kind == prefix && !strings.HasSuffix(name, "/") {
			folders.add(name, load, evidence)
		}
		for end, depth := 0, 0; depth < maxDepth && strings.Contains(name[end:], "/"); depth++ {
			end += strings.IndexByte(name[end:], '/') + 1
			folders.add(name[:end], load, evidence)
		}
	})
	maps.DeleteFunc(clients, func(c client, _ flow) bool { return evidenceOf[c] < enoughEvidence })
	busy := busiestClients(clients, func(a, b client) int { return cmp.Compare(labels[a], labels[b]) })
	described := map[Client]flow{} // several tokens may have one description
	for i, description := range s.describe(ctx, busy) {
		c := busy[i]
		name := Client{Address: s.addressOf(c), UserAgent: Printable(c.userAgent), Token: description}
		described[name] = described[name].plus(clients[c])
	}
	report := newReport(1, requests, keys, folders, described)
	report.Holders = s.holders(ctx)
	return report
}

// addressOf returns a client's address in a form that tells the local clients of different machines apart.
func (s *Sketch) addressOf(c client) string {
	if ip, err := netip.ParseAddr(c.address); err == nil && ip.IsLoopback() {
		return c.address + "@" + s.Gateway
	}
	return c.address
}

// Merge adds up the reports of several gateways.
func Merge(reports []Report) Report {
	keys, folders, clients, requests := tallies{}, tallies{}, map[Client]flow{}, 0.0
	var holders []Holder
	for _, r := range reports {
		holders = append(holders, r.Holders...)
		requests += r.Requests
		for _, k := range r.Keys {
			keys.add(k.Name, k.Load, enoughEvidence)
		}
		for _, f := range r.Folders {
			folders.add(f.Name, f.Load, enoughEvidence)
		}
		for _, c := range r.Clients {
			name := Client{Address: c.Address, UserAgent: c.UserAgent, Token: c.Token}
			clients[name] = clients[name].plus(flow{c.Requests, c.Bytes})
		}
	}
	merged := newReport(len(reports), requests, keys, folders, clients)
	merged.Holders = mergeHolders(holders)
	return merged
}

// Brief cuts a report down for people. It also leaves out each folder whose whole load is that of one subfolder.
func (r Report) Brief() Report {
	all := r.Folders
	r.Folders = slices.DeleteFunc(slices.Clone(all), func(f Folder) bool {
		return strings.HasSuffix(f.Name, "/") && slices.ContainsFunc(all, func(sub Folder) bool {
			return sub.Name != f.Name && strings.HasPrefix(sub.Name, f.Name) && sub.requests() == f.requests()
		})
	})
	r.Keys, r.Folders = r.Keys[:min(len(r.Keys), maxShown)], r.Folders[:min(len(r.Folders), maxShown)]
	return r
}

func newReport(gateways int, requests float64, keys, folders tallies, clients map[Client]flow) Report {
	r := Report{Seconds: window, Gateways: gateways, Requests: round(requests),
		Silent: []string{}, Keys: []Key{}, Folders: []Folder{}, Clients: []Client{}}
	for _, name := range keys.busiest() {
		r.Keys = append(r.Keys, Key{name, keys[name].load()})
	}
	for _, name := range folders.busiest() {
		r.Folders = append(r.Folders, Folder{name, folders[name].load()})
	}
	for _, c := range busiestClients(clients, compareClients) {
		c.Requests, c.Bytes = round(clients[c].requests), math.Round(clients[c].bytes)
		r.Clients = append(r.Clients, c)
	}
	return r
}

func compareClients(a, b Client) int {
	return cmp.Or(cmp.Compare(a.Address, b.Address), cmp.Compare(a.UserAgent, b.UserAgent), cmp.Compare(a.Token, b.Token))
}

// tallies add up loads by name.
type tallies map[string]*tally

type tally struct {
	reads, writes, bytes float64
	clients              map[string]float64
	evidence             int // see enoughEvidence
}

func (ts tallies) add(name string, l Load, evidence int) {
	t := ts[name]
	if t == nil {
		t = &tally{clients: map[string]float64{}}
		ts[name] = t
	}
	t.reads, t.writes, t.bytes = t.reads+l.Reads, t.writes+l.Writes, t.bytes+l.Bytes
	t.clients[l.Client] += l.ClientRequests
	t.evidence += evidence
}

func (ts tallies) busiest() []string {
	rates := map[string]float64{}
	for name, t := range ts {
		if t.evidence >= enoughEvidence {
			rates[name] = flow{t.reads + t.writes, t.bytes}.weight()
		}
	}
	return busiest(rates, maxNames, cmp.Compare)
}

func (t *tally) load() Load {
	client := busiest(t.clients, 1, cmp.Compare)[0]
	return Load{round(t.reads), round(t.writes), math.Round(t.bytes), client, round(t.clients[client])}
}

// busiest returns the n keys of rates that have the highest values. tie orders those with equal rates.
func busiest[K comparable](rates map[K]float64, n int, tie func(a, b K) int) []K {
	type entry struct {
		key  K
		rate float64
	}
	var best []entry // sorted; most keys are below its last one, and cost only a search
	for key, rate := range rates {
		e := entry{key, round(rate)}
		at, _ := slices.BinarySearchFunc(best, e, func(a, b entry) int {
			return cmp.Or(cmp.Compare(b.rate, a.rate), tie(a.key, b.key))
		})
		if at < n {
			best = slices.Insert(best[:min(len(best), n-1)], at, e)
		}
	}
	keys := make([]K, len(best))
	for i, e := range best {
		keys[i] = e.key
	}
	return keys
}

// round rounds a rate to one request in the window.
func round(rate float64) float64 { return math.Round(rate*window) / window }

// Printable replaces invalid UTF-8 with U+FFFD, and also characters that could control a terminal or reorder text.
func Printable(text string) string {
	return strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return unicode.ReplacementChar
		}
		return r
	}, text)
}
