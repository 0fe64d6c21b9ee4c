// Package linediff compares two texts by lines, in bounded time and memory. It finds and selects what to show, and
// leaves escapes, colours and wrapping to package output. The web page has a diff of its own in JavaScript, and
// testdata/examples.json holds both to the same results.
//
// Start reading at Unified.
package linediff

import (
	"strings"

	"github.com/aymanbagabas/go-udiff/lcs"
)

const (
	// maxPieces is the most lines, or parts of a line, that are matched between a text's first and last change.
	maxPieces = 250_000
	// maxWork bounds the pieces that all searches of one comparison look at. Each search counts as minWork or more.
	maxWork, minWork = 4_000_000, 5_000
	// searchDepth is a number of changed pieces below which a search of package lcs is certain to be exact.
	searchDepth = 50
)

// A span is a range of bytes.
type span struct{ start, end int }

func (s span) of(text string) string { return text[s.start:s.end] }

// An edit replaces a span of the old text with a span of the new one.
type edit struct{ was, is span }

// findEdits returns the edits that turn was into is, in order. They replace whole pieces, each of which ends with one
// of the bytes in ends, or with its text. The edits always cover all changes. If exact is false, a bound was reached,
// and they may cover unchanged pieces, too.
func findEdits(was, is, ends string) (edits []edit, exact bool) {
	if was == is {
		return nil, true
	}
	all := trimPieces(was, is, ends)
	if all.was.of(was) == "" || all.is.of(is) == "" {
		return []edit{all}, true
	}
	a, b := split(was, all.was, ends), split(is, all.is, ends)
	if len(a) > maxPieces || len(b) > maxPieces {
		return []edit{all}, false
	}
	x, y := sharedPieces(was, is, a, b)
	rest := all
	m := matcher{x: x.ids, y: y.ids, match: func(i, j int) {
		p, q := x.spans[i], y.spans[j]
		if p.start > rest.was.start || q.start > rest.is.start {
			edits = append(edits, edit{span{rest.was.start, p.start}, span{rest.is.start, q.start}})
		}
		rest.was.start, rest.is.start = p.end, q.end
	}}
	m.search(0, len(x.ids), 0, len(y.ids))
	if rest.was.of(was) != "" || rest.is.of(is) != "" {
		edits = append(edits, rest)
	}
	return edits, !m.gaveUp
}

// commonEnds returns how many bytes two texts share at their start, and then at their end.
func commonEnds(a, b string) (prefix, suffix int) {
	most := min(len(a), len(b))
	for prefix < most && a[prefix] == b[prefix] {
		prefix++
	}
	for prefix+suffix < most && a[len(a)-1-suffix] == b[len(b)-1-suffix] {
		suffix++
	}
	return prefix, suffix
}

// trimPieces returns the edit that reaches from the first changed piece to the last.
func trimPieces(was, is, ends string) edit {
	prefix, suffix := commonEnds(was, is)
	prefix = strings.LastIndexAny(was[:prefix], ends) + 1
	beginsPiece := func(text string) bool {
		at := len(text) - suffix
		return at == 0 || strings.IndexByte(ends, text[at-1]) >= 0
	}
	for suffix > 0 && (!beginsPiece(was) || !beginsPiece(is)) {
		suffix--
	}
	return edit{span{prefix, len(was) - suffix}, span{prefix, len(is) - suffix}}
}

// split returns the pieces in a span of text. It stops once there are more than maxPieces.
func split(text string, s span, ends string) (pieces []span) {
	for s.start < s.end && len(pieces) <= maxPieces {
		piece := s
		if i := strings.IndexAny(s.of(text), ends); i >= 0 {
			piece.end = s.start + i + 1
		}
		pieces, s.start = append(pieces, piece), piece.end
	}
	return pieces
}

// A sequence is some pieces of a text. Equal pieces have equal ids.
type sequence struct {
	ids   []rune
	spans []span
}

// sharedPieces leaves out the pieces that only one text has. They can't match, and would use up the search's depth.
func sharedPieces(was, is string, a, b []span) (x, y sequence) {
	ids, inBoth := make(map[string]rune, len(a)), make([]bool, len(a))
	for i, s := range a {
		ids[s.of(was)] = rune(i)
	}
	for _, s := range b {
		if id, ok := ids[s.of(is)]; ok {
			y.ids, y.spans, inBoth[id] = append(y.ids, id), append(y.spans, s), true
		}
	}
	for _, s := range a {
		if id := ids[s.of(was)]; inBoth[id] {
			x.ids, x.spans = append(x.ids, id), append(x.spans, s)
		}
	}
	return x, y
}

// A matcher finds a common subsequence of x and y.
type matcher struct {
	x, y   []rune
	match  func(i, j int) // is called with each pair, in order
	work   int
	gaveUp bool
}

// search matches x[i:xEnd] with y[j:yEnd]. Package lcs works inwards from both ends up to a fixed depth, and reports
// the middle as one change. So a large change is searched again.
func (m *matcher) search(i, xEnd, j, yEnd int) {
	x0, y0, size := i, j, xEnd-i+yEnd-j
	matchUpTo := func(end int) {
		for ; i < end; i, j = i+1, j+1 {
			m.match(i, j)
		}
	}
	m.work += max(size, minWork)
	for _, d := range lcs.DiffRunes(m.x[i:xEnd], m.y[j:yEnd]) {
		matchUpTo(x0 + d.Start)
		switch removed, added := d.End-d.Start, d.ReplEnd-d.ReplStart; {
		case removed == 0 || added == 0 || (removed+added == size && size < searchDepth):
		case removed+added == size || m.work > maxWork:
			m.gaveUp = true
		case removed+added > 2:
			m.search(i, x0+d.End, j, y0+d.ReplEnd)
		}
		i, j = x0+d.End, y0+d.ReplEnd
	}
	matchUpTo(xEnd)
}
