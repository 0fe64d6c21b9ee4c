package placement

import (
	"fmt"
	"slices"
	"strings"

	"ringkv/hashring"
)

// First returns generation 0, whose nodes may start empty. why is for people, and may be cut.
func First(nodes []Node, replicas int, why string) (*Document, error) {
	d := &Document{Slots: hashring.Slots, Replicas: replicas, Nodes: sorted(nodes), Why: clip(why)}
	return d.fitted()
}

// Next returns the document that follows d, with d's generation in its log. If the log grows too
// large for Consul, the oldest generations go.
func Next(d *Document, nodes []Node, why string) (*Document, error) {
	return follow(d, nodes, why, nil, nil)
}

func follow(d *Document, nodes []Node, why string, lost, left []string) (*Document, error) {
	log := append([]Entry{{Generation: d.Generation, Replicas: d.Replicas, Nodes: d.Nodes}},
		d.Log...)
	log = log[:min(len(log), maxLog)]
	next := &Document{
		Cluster: d.Cluster, Founded: d.Founded, Wire: d.Wire, Closed: d.Closed, Opened: d.Opened,
		Generation: d.Generation + 1, Slots: d.Slots, Replicas: d.Replicas, Nodes: sorted(nodes),
		Why: clip(why), Log: log,
		Lost: extended(d.Lost, lost), Left: extended(d.Left, left),
	}
	return next.fitted()
}

// Above returns d with a generation above that one, or d itself if it is above already. The log
// then has a gap, so that every slot has a new epoch: no promise made in a lost document can be
// mistaken for one of this document. It is for documents that aren't published yet.
func (d *Document) Above(generation uint64) (*Document, error) {
	if d.Generation > generation {
		return d, nil
	}
	lifted := *d
	lifted.Generation = generation + 1
	return lifted.fitted()
}

// fitted checks d, which nobody else has seen, and drops the oldest generations of its log that
// Consul has no room for.
func (d *Document) fitted() (*Document, error) {
	for {
		_, err := d.Encode()
		switch {
		case err == nil:
			return d, nil
		case len(d.Log) <= 1:
			return nil, fmt.Errorf("generation %d: %w", d.Generation, err)
		}
		d.Log = d.Log[:len(d.Log)-1]
	}
}

// Trim returns d without the generations below lowest in its log. A slot with a lower epoch gets a
// new one, which costs a handoff. So the result must never be published at its own generation: give
// it to Next.
func (d *Document) Trim(lowest uint64) *Document {
	t := *d
	t.Log = slices.DeleteFunc(slices.Clone(d.Log),
		func(e Entry) bool { return e.Generation < lowest })
	return &t
}

func sorted(nodes []Node) []Node {
	return slices.SortedFunc(slices.Values(nodes),
		func(a, b Node) int { return strings.Compare(a.ID, b.ID) })
}

// clip cuts why to what a document takes.
func clip(why string) string {
	if len(why) > maxWhy {
		why = why[:maxWhy-len("...")] + "..."
	}
	return strings.ToValidUTF8(why, "")
}

// maxDeparted bounds Lost and Left. The oldest go first.
const maxDeparted = 256

// IsLost reports whether an operator has removed the node of this identity by force: nobody waits
// for it, and its data doesn't count.
func (d *Document) IsLost(identity string) bool { return slices.Contains(d.Lost, identity) }

// HasLeft reports whether the node of this identity was decommissioned: others still copy its data,
// and it can't join again.
func (d *Document) HasLeft(identity string) bool { return slices.Contains(d.Left, identity) }

// Departed reports whether this identity must not be taken into a placement any more.
func (d *Document) Departed(identity string) bool {
	return d.IsLost(identity) || d.HasLeft(identity)
}

// Identities returns the identities that the node called id has had in this generation or one of
// the log, the present one first.
func (d *Document) Identities(id string) []string {
	var out []string
	for _, e := range append([]Entry{{Nodes: d.Nodes}}, d.Log...) {
		if n, ok := find(e.Nodes, id); ok && !slices.Contains(out, Identity(n.ID, n.Disk)) {
			out = append(out, Identity(n.ID, n.Disk))
		}
	}
	return out
}

// NextLost is Next for nodes that are removed by force. Their identities stay in Lost.
func NextLost(d *Document, nodes []Node, lost []string, why string) (*Document, error) {
	return follow(d, nodes, why, lost, nil)
}

// NextLeft is Next for nodes that are decommissioned. Their identities stay in Left.
func NextLeft(d *Document, nodes []Node, left []string, why string) (*Document, error) {
	return follow(d, nodes, why, nil, left)
}

// extended returns names with more behind them, each once, the newest of them.
func extended(names, more []string) []string {
	out := slices.Clone(names)
	for _, name := range more {
		if !slices.Contains(out, name) {
			out = append(out, name)
		}
	}
	return out[max(0, len(out)-maxDeparted):]
}

// checkDeparted reports what is wrong with Lost and Left.
func (d *Document) checkDeparted() error {
	for _, names := range [][]string{d.Lost, d.Left} {
		if len(names) > maxDeparted {
			return fmt.Errorf("%w: %d nodes are lost or have left, at most %d of each are allowed",
				ErrMalformed, len(names), maxDeparted)
		}
		for i, name := range names {
			switch {
			case name == "" || len(name) > 2*maxName+1 || !printableText(name):
				return fmt.Errorf("%w: %.64q is no identity of a node", ErrMalformed, name)
			case slices.Contains(names[:i], name):
				return fmt.Errorf("%w: %q is lost or has left twice", ErrMalformed, name)
			}
		}
	}
	for _, n := range d.Nodes {
		if identity := Identity(n.ID, n.Disk); d.Departed(identity) {
			return fmt.Errorf("%w: it lists %q, which is lost or has left", ErrMalformed, identity)
		}
	}
	return nil
}
