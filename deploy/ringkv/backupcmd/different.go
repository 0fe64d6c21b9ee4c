package backupcmd

import (
	"fmt"
	"slices"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/output"
)

// maxDifferent bounds the keys that an import or a restore names.
const maxDifferent = 20

// differences are the keys that an import or a restore leaves with another value than its file's.
type differences struct {
	n     int
	names []string // the least maxDifferent
}

// add takes the response to one batch.
func (d *differences) add(counts importCounts) {
	d.n += counts.Different
	d.names = append(d.names, counts.DifferentKeys...)
	slices.Sort(d.names)
	d.names = d.names[:min(len(d.names), maxDifferent)]
}

func (d *differences) warn(console *output.Console, source importSource, dryRun bool) {
	has, was := "has", "was"
	if d.n > 1 {
		has, was = "have", "were"
	}
	if dryRun {
		was = "would be"
	}
	console.HintKeys(d.names, d.n,
		"%s %s another value than in the %s, and %s left alone:", output.Count(d.n, "key"), has, source.noun, was)
}

// errLeftAlone returns a NoError if a key doesn't have its file's value after an import or a restore.
func (i *importer) errLeftAlone() error {
	switch {
	case i.different.n > 0:
		return cli.AnswerNo(fmt.Errorf("to get the %s's values, %s", i.source.noun, i.source.toReplace))
	case i.locked.N > 0:
		return cli.AnswerNo(fmt.Errorf("left alone each key that belongs to a lock: %s. See -include-locked", i.locked))
	}
	return nil
}
