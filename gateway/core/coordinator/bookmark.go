package coordinator

import (
	"encoding/base64"
	"encoding/binary"
	"maps"
	"slices"

	"ringkv/gateway/core/internal/listmerge"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/wire"
)

// This file lets a client take a Cursor to another gateway, as a short text: the placement's generation, and the position
// in each node's feed, in the order of the nodes' identities.
//
// A bookmark leaves out the records that only a minority had. So Changes continues at one only if every node answers: such
// a write takes effect when a further node stores it, and that node then names it. A made-up bookmark harms only its
// client, since a node rejects a position in any feed but its own feed of that prefix.

// Bookmark returns the text that ParseBookmark reads. It is empty for a nil Cursor.
func (c *Cursor) Bookmark() string {
	if c == nil {
		return ""
	}
	var positions []wire.Cursor
	for _, identity := range slices.Sorted(maps.Keys(c.trail.Feeds)) {
		positions = append(positions, c.trail.Feeds[identity].At)
	}
	return formatBookmark(c.trail.Generation, positions)
}

func formatBookmark(generation uint64, positions []wire.Cursor) string {
	b := binary.AppendUvarint(nil, generation)
	for _, at := range positions {
		b = binary.AppendUvarint(binary.AppendUvarint(b, at.Feed), at.Seq)
	}
	return base64.RawURLEncoding.EncodeToString(b)
}

// ParseBookmark returns a Cursor that is good only for Changes.
func ParseBookmark(text string) (_ *Cursor, ok bool) {
	b, _ := base64.RawURLEncoding.DecodeString(text) // after an error, the texts differ below
	next := func() uint64 {
		number, size := binary.Uvarint(b)
		if size <= 0 {
			size = len(b)
		}
		b = b[size:]
		return number
	}
	c := &Cursor{trail: listmerge.Trail{Generation: next()}}
	for len(b) > 0 {
		c.bookmark = append(c.bookmark, wire.Cursor{Feed: next(), Seq: next()})
	}
	return c, len(c.bookmark) > 0 && formatBookmark(c.trail.Generation, c.bookmark) == text
}

// resolveBookmark returns the Cursor that a parsed bookmark stands for. It returns nil unless the bookmark has a position
// for each node of the present placement.
func (c *Coordinator) resolveBookmark(parsed *Cursor) *Cursor {
	doc := c.view().Document()
	if doc.Generation != parsed.trail.Generation || len(doc.Nodes) != len(parsed.bookmark) {
		return nil
	}
	identities := make([]string, len(doc.Nodes))
	for i, n := range doc.Nodes {
		identities[i] = placement.Identity(n.ID, n.Disk)
	}
	slices.Sort(identities)
	resolved := &Cursor{trail: listmerge.Trail{Generation: doc.Generation, Feeds: map[string]listmerge.Feed{}}}
	for i, identity := range identities {
		resolved.trail.Feeds[identity] = listmerge.Feed{At: parsed.bookmark[i]}
	}
	return resolved
}
