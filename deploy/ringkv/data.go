package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"ringkv/deploy/internal/output"
	"ringkv/gateway/keyfile"
	"ringkv/gateway/record"
	"ringkv/hashring"
	"ringkv/node/stopped"
)

// exportData is the offline export: it reads the data directories of stopped nodes.
func exportData(ctx context.Context, c call, dirs []string, incomplete bool) (err error) {
	cluster, err := stopped.Open(dirs)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, cluster.Close()) }()
	if slots, nodes := cluster.Doubts(); slots > 0 && !incomplete {
		return fmt.Errorf("about %d %% of the keys may be missing or old, for want of the whole data "+
			"of %s. Name their directories in -data, too: node.json says whose one is. To go on "+
			"without, add -incomplete",
			max(1, 100*slots/hashring.Slots), strings.Join(nodes, ", "))
	}
	out, bar, keys := bufio.NewWriterSize(c.out, 256<<10), output.NewKeyCounter(c.out), 0
	damaged, err := cluster.Each(c.arg(), func(rec record.Record) error {
		if keys++; keys%1000 == 0 {
			_ = bar.Set(keys) // fails only if the terminal is gone
		}
		if ctx.Err() != nil {
			return errors.New("stopped before the end, so keys are missing: export them again")
		}
		_, err := out.Write(output.EscapeJSON(keyfile.AppendLine(out.AvailableBuffer(), rec), c.out))
		return err
	})
	if len(damaged) > 0 {
		err = errors.Join(err, fmt.Errorf("these values are damaged on all disks that have them, and "+
			"left out: %q", damaged))
	}
	if info, serr := os.Stat(c.arg()); err == nil && keys == 0 && serr == nil && info.IsDir() {
		err = fmt.Errorf("no key begins with %q. If you mean the directory, name it in -data, with a "+
			"comma before it", c.arg())
	}
	_ = bar.Finish()
	return errors.Join(c.explainEmptyList(keys, err), flush(out, err))
}
