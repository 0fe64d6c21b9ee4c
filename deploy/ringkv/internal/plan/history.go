package plan

import (
	"context"
	"fmt"
	"maps"
	"strings"

	"ringkv/deploy/ringkv/internal/checkout"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/formats/capacity"
	"ringkv/hashring/protocol/record"
)

// This file checks a plan against the nodes' space for history. A change that doesn't fit gets a warning, and no undo
// command. An undo that goes key by key reads each old value only when its turn comes, so it is rejected if its own
// writes would evict those values.

// A Write has the sizes of the records that a step touches at one key, as for capacity.HistoryNeed.Add.
type Write struct {
	Key                     string
	Replaced, Written, Read capacity.Bytes
}

// historyNeeds are what the writes of a draft add to history. The maps are nil until the first write.
type historyNeeds struct {
	keyByKey    capacity.HistoryNeed
	transaction capacity.HistoryNeed
	undo        capacity.HistoryNeed // the history that a key-by-key undo of these writes would need
	replaces    bool                 // some write deletes or overwrites a value
}

func (n *historyNeeds) add(w Write) {
	if n.keyByKey == nil {
		n.keyByKey, n.transaction, n.undo = capacity.HistoryNeed{}, capacity.HistoryNeed{}, capacity.HistoryNeed{}
	}
	n.replaces = n.replaces || w.Replaced != capacity.Bytes{}
	n.keyByKey.Add(w.Key, w.Replaced, w.Written, w.Read)
	// A transaction also stores the old value as a pending record, and the new one in its decision.
	n.transaction.Add(w.Key, w.Replaced.Plus(w.Replaced).Plus(w.Written), w.Written, w.Read)
	n.undo.Add(w.Key, w.Written, w.Replaced, capacity.Bytes{})
}

// historyShortfall says why the plan couldn't be undone if it ran in a mode, and returns "" if it could.
func (p *Plan) historyShortfall(ctx context.Context, m mode) string {
	need := p.history.keyByKey
	if m == transaction {
		need = p.history.transaction
	}
	// The undo reverses old and new. If that is too large for a transaction, it has to pass checkUndoFits.
	if checkout.CheckFits(p.writes, p.newBytes, p.oldBytes, p.MaxBytes) != nil {
		need = maps.Clone(need)
		for slot, bytes := range p.history.undo {
			need[slot] = need[slot].Plus(bytes)
		}
	}
	return CheckHistory(ctx, p.Gateway, record.Version{}, need)
}

// CheckHistory is Client.CheckHistory for a command that goes on, with a warning, if the check itself fails.
func CheckHistory(ctx context.Context, gateway *client.Client, since record.Version, need capacity.HistoryNeed) (shortfall string) {
	shortfall, err := gateway.CheckHistory(ctx, since, need)
	if err != nil && ctx.Err() == nil {
		gateway.Console.Hint("can't check whether the old values fit into history: %v", err)
	}
	return shortfall
}

// checkUndoable finds out whether the plan can be undone. If only a plan without a transaction can, and this one may do
// without, it changes the mode.
func (p *Plan) checkUndoable(ctx context.Context) error {
	if p.Single || !p.history.replaces {
		return nil
	}
	p.Undo.shortfall = p.historyShortfall(ctx, p.mode)
	fitsKeyByKey := p.Undo.shortfall != "" && p.mode == transaction && p.todo > 1 && p.historyShortfall(ctx, keyByKey) == ""
	if fitsKeyByKey && p.DeletedFolder != "" { // a recursive delete takes no more history than single deletes
		obstacle, err := p.tryFolderDeletion()
		if err != nil {
			return err
		}
		if obstacle == nil {
			p.mode, p.Undo.shortfall = recursiveDelete, ""
			return nil
		}
	}
	switch {
	case fitsKeyByKey && p.MayGoKeyByKey:
		p.obstacle = fmt.Errorf("an atomic change couldn't be undone, since %s", p.Undo.shortfall)
		p.mode, p.Undo.shortfall = keyByKey, ""
	case fitsKeyByKey:
		p.Undo.shortfall += ". It can with -key-by-key, which takes less history"
	}
	return nil
}

// WarnOfNoUndo says that a change can't be undone because of a shortfall, unless that is empty.
func WarnOfNoUndo(console *output.Console, shortfall string) {
	if shortfall != "" {
		console.Hint("this can't be undone, since %s. To keep the present values, first save them with ringkv export", shortfall)
	}
}

// checkUndoFits returns an error if an undo that goes key by key would evict the values that it has yet to read.
func (p undoRoute) checkUndoFits(ctx context.Context) error {
	shortfall := CheckHistory(ctx, p.Gateway, p.To, p.history.keyByKey)
	if shortfall == "" {
		return nil
	}
	if len(p.FromFile) == 0 {
		return fmt.Errorf("this undo would evict old values before it has restored them, since %s. Give the nodes a "+
			"larger -history-size or disk", shortfall)
	}
	p.Hint("to restore the old values from a file, run the following. Unlike undo, that deletes no key, and overwrites "+
		"all changes there since that time:\n  %s", strings.Join(p.FromFile, "\n  "))
	return fmt.Errorf("this undo would evict old values before it has restored them, since %s. Run the commands above, or "+
		"give the nodes a larger -history-size or disk", shortfall)
}
