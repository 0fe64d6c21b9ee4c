package historyquery

import (
	"context"
	"errors"
	"slices"

	"ringkv/hashring/protocol/asof"
)

// This file takes the records that have lost a race out of a page. A void outranks the line of its version, so it is enough to
// drop the voids. But a node sends only a key's newest line up to From. If that is a void, the key's state lies below it:
//
//	a:  x at 3    y at 5                  sends y at 5
//	b:            void at 5               sends the void          Below 5, a sends x at 3

var errNotBelow = errors.New("a node has ignored a part of a history query: upgrade the nodes that ringkv status names")

// resolveVoids replaces each void at q.From by the line that it hides. It drops the voids, unless the query asks for them.
func (n *Nodes) resolveVoids(ctx context.Context, q asof.Query, lines []asof.Line) ([]asof.Line, error) {
	if !slices.ContainsFunc(lines, func(l asof.Line) bool { return l.Void }) {
		return lines, nil
	}
	resolved := make([]asof.Line, 0, len(lines))
	for _, l := range lines {
		for l.Void {
			if q.Voids {
				resolved = append(resolved, l)
			}
			var err error
			if l, err = n.lineBelow(ctx, q, l); err != nil {
				return nil, err
			}
		}
		if !l.Version.IsZero() {
			resolved = append(resolved, l)
		}
	}
	return resolved, nil
}

// lineBelow returns what takes the place of a void in the result of q, or a zero line if nothing does. Its query keeps q.From,
// since the void may be older than the nodes' coverage.
func (n *Nodes) lineBelow(ctx context.Context, q asof.Query, void asof.Line) (asof.Line, error) {
	if void.Version.After(q.From) {
		return asof.Line{}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, n.Timeout)
	defer cancel()
	p, err := n.queryPage(ctx, asof.Query{Key: void.Key, From: q.From, To: q.From, Below: void.Version, Young: q.Young,
		Values: q.Values, Largest: q.Largest, Most: 1})
	switch {
	case err != nil || len(p.lines) == 0:
		return asof.Line{}, err
	case !void.Version.After(p.lines[0].Version):
		return asof.Line{}, errNotBelow
	}
	return p.lines[0], nil
}
