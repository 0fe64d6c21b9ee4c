package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/keyspace"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/formats/keyfile"
	"ringkv/hashring"
	"ringkv/hashring/protocol/record"
	"ringkv/node/offline"
)

// exportData is the offline export: it reads the data directories of stopped nodes.
func exportData(ctx context.Context, c cli.Call, dirs []string, incomplete bool) (err error) {
	cluster, err := offline.Open(dirs)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, cluster.Close()) }()
	if slots, nodes := cluster.Doubts(); slots > 0 && !incomplete {
		return fmt.Errorf("about %d %% of the keys may be missing or old, because the data of %s is absent or "+
			"incomplete. Add those directories to -data: each one's node.json names its node. To export anyway, "+
			"add -incomplete",
			max(1, 100*slots/hashring.Slots), strings.Join(nodes, ", "))
	}
	out, bar, keys := keyspace.ExportWriter{Out: c.Out}, output.BeginReading(ctx, c.Arg(), c.Out), 0
	var line []byte
	table := storedTable(c.Console, cluster)
	owners := table.Owners()
	var ephemeral output.SomeKeys
	var oldCopies, doubtful output.SomeKeys // of keys in Consul: those that are left out, and those that are exported
	damaged, err := cluster.Each(c.Arg(), func(rec record.Record) error {
		switch in := owners.Of(rec.Key).In; {
		case table.Pins.Match(rec.Key):
			doubtful.Add(1, rec.Key)
		case in == "" || in == keyspace.InRingkv:
			if rec.EndsWithSession() {
				ephemeral.Add(1, rec.Key)
			}
		case in == keyspace.InConsul && !incomplete && table.IsEnforced(rec.Key):
			oldCopies.Add(1, rec.Key)
			return nil
		default: // under a table that release 0.4 wrote, clients may have used such keys
			doubtful.Add(1, rec.Key)
		}
		keys++
		bar.Add(1)
		if ctx.Err() != nil {
			return errors.New("stopped before the end, so keys are missing: export them again")
		}
		line = keyfile.AppendLine(line[:0], rec)
		return out.WriteLine(line)
	})
	var corrupt error // The other keys are all that can be saved, so import has to take them.
	if len(damaged) > 0 {
		corrupt = fmt.Errorf("these values are corrupt on all disks that have them, and left out: %q", damaged)
	}
	if keys == 0 {
		err, corrupt = errors.Join(err, corrupt), nil
	}
	if info, serr := os.Stat(c.Arg()); err == nil && keys == 0 && serr == nil && info.IsDir() {
		err = fmt.Errorf("no key begins with %q. If you mean the directory, name it in -data, with a "+
			"comma before it", c.Arg())
	}
	bar.Finish()
	warnOfEphemeral(c, ephemeral)
	if doubtful.N > 0 {
		c.Hint("this includes ringkv's copies of keys that are, or may be, Consul's: %s. Those values may be old", doubtful)
	}
	if oldCopies.N > 0 {
		c.Hint("left out the old copies of keys that are in Consul: %s. -incomplete exports them", oldCopies)
	}
	if leftOut := table.DescribeInConsul(c.Arg()); leftOut != "" && keys == 0 && c.Arg() != "" && err == nil {
		err = cli.AllInConsul(leftOut)
	} else if leftOut != "" {
		cli.HintLeftOut(c.Console, leftOut)
	}
	return errors.Join(out.Finish(c.ExplainEmptyList(keys, err)), corrupt)
}

// storedTable returns the ownership table in the data directories. It is zero if they have none.
func storedTable(console *output.Console, cluster *offline.Cluster) (table keyspace.OwnerTable) {
	damaged, err := cluster.Each(record.FoldersKey, func(rec record.Record) error {
		if rec.Key == record.FoldersKey {
			table = keyspace.ParseOwnerTable(rec.Value)
		}
		return nil
	})
	if err != nil || slices.Contains(damaged, record.FoldersKey) {
		console.Hint("%s can't be read, so old copies of keys that are in Consul may pass for their values", record.FoldersKey)
	}
	return table
}
