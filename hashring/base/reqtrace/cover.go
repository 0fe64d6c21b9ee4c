package reqtrace

import (
	"slices"
	"strings"
	"unicode/utf8"
)

// maxCoverBytes bounds the prefixes of a cover, unless it has only one.
const maxCoverBytes = 1 << 10

// A cover has prefixes with which all added names begin. The names of one folder share a prefix. Different folders do
// so only beyond maxCoverBytes, the most similar first: the common prefix of a/ and b/ would claim every key.
type cover struct {
	prefixes []string // sorted; none begins with another
	bytes    int
}

func (c *cover) add(name string) {
	at, found := slices.BinarySearch(c.prefixes, name)
	if found || (at > 0 && strings.HasPrefix(name, c.prefixes[at-1])) {
		return
	}
	shared := ""
	for _, neighbor := range c.prefixes[max(at-1, 0):min(at+1, len(c.prefixes))] {
		shared = max(shared, commonPrefix(name, neighbor)) // both begin name, so the greater is the longer
	}
	folder := name[:strings.LastIndexByte(name, '/')+1]
	if shared != "" && len(shared) >= len(folder) {
		name = shared
	}
	c.insert(name)
	for c.bytes > maxCoverBytes && len(c.prefixes) > 1 {
		c.insert(c.longestSharedPrefix())
	}
}

// insert adds a prefix in place of those that begin with it.
func (c *cover) insert(prefix string) {
	first, _ := slices.BinarySearch(c.prefixes, prefix)
	end := first
	for ; end < len(c.prefixes) && strings.HasPrefix(c.prefixes[end], prefix); end++ {
		c.bytes -= listedSize(c.prefixes[end])
	}
	c.prefixes = slices.Replace(c.prefixes, first, end, prefix)
	c.bytes += listedSize(prefix)
}

// longestSharedPrefix returns the longest text with which two of the prefixes begin.
func (c *cover) longestSharedPrefix() (longest string) {
	for i := 1; i < len(c.prefixes); i++ {
		if shared := commonPrefix(c.prefixes[i-1], c.prefixes[i]); len(shared) > len(longest) {
			longest = shared
		}
	}
	return longest
}

// commonPrefix returns the whole characters with which both a and b begin.
func commonPrefix(a, b string) string {
	for i, r := range a {
		if !strings.HasPrefix(b[i:], a[i:i+utf8.RuneLen(r)]) {
			return a[:i]
		}
	}
	return a
}
