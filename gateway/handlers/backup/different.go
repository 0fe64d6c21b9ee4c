package backup

import (
	"cmp"
	"slices"

	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/record"
)

// This file names the keys that an import leaves with another value than the file's. That reveals nothing: a token
// that may write a key may also read it.

// maxDifferent bounds the keys that a response names.
const maxDifferent = 20

// keptOrDiffers returns the result of a line that isn't written because its key holds a value. A line differs
// if replace would change the key, so that an import without replace is a preview of one with it.
func keptOrDiffers(held, line record.Record) lineResult {
	if held.SameValue(line) {
		return kept
	}
	return differs
}

// noteDifferent adds a line to b.different. Lines end in any order.
func (b *batch) noteDifferent(l parsed) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.different = append(b.different, parsed{index: l.index, Key: l.Key})
	slices.SortFunc(b.different, func(x, y parsed) int { return cmp.Compare(x.index, y.index) })
	b.different = b.different[:min(len(b.different), maxDifferent)]
}

// differences returns the JSON members for the first n lines whose result is differs.
func (b *batch) differences(n int) string {
	var names []byte
	for i, l := range b.different[:min(n, len(b.different))] {
		if i > 0 {
			names = append(names, ',')
		}
		names = httpapi.AppendString(names, l.Key)
	}
	return httpapi.JSONMember("different", n) + `,"different_keys":[` + string(names) + "]"
}
