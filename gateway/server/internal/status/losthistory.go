package status

import (
	"fmt"
	"maps"
	"slices"

	"ringkv/gateway/monitor/diagnosis"
	"ringkv/hashring/base/humantext"
	"ringkv/hashring/protocol/asof"
)

// historyLosses has the nodes that have given up history because of a fault, by id.
type historyLosses map[string]asof.Loss

// todos returns one status entry for each cause, with the shortest history among its nodes.
func (l historyLosses) todos() (todos []diagnosis.Todo) {
	byCause := map[asof.LossCause][]string{}
	for _, id := range slices.Sorted(maps.Keys(l)) {
		byCause[l[id].Cause] = append(byCause[l[id].Cause], id)
	}
	for _, cause := range slices.Sorted(maps.Keys(byCause)) {
		nodes := byCause[cause]
		worst := l[nodes[0]]
		for _, id := range nodes {
			if l[id].ReachSeconds < worst.ReachSeconds {
				worst = l[id]
			}
		}
		why, do := explainLoss(cause)
		todos = append(todos, diagnosis.Todo{
			Trouble: fmt.Sprintf("the history on %s reaches back only %s instead of %s, since %s",
				humantext.FirstFew(nodes, maxNamedNodes), roughly(worst.ReachSeconds), roughly(worst.RetentionSeconds), why),
			Do: do + ". History grows back with time"})
	}
	return todos
}

func explainLoss(cause asof.LossCause) (why, do string) {
	switch cause {
	case asof.FullDisk:
		return "the disk was too full to keep older values", "see that the disk doesn't fill up again"
	case asof.LostFile:
		return "a file of it was missing or corrupt",
			"check the disk, and that no other program deletes files in the data directory"
	case asof.UnreadableFile:
		return "the disk kept failing to read a file of it", "check the disk: the node's log names the file"
	case asof.NotRetained:
		return "the node couldn't store old values",
			"check the disk, and that its file system has hard links: the node's log has the error"
	}
	return "the node gave up older values", "see the node's log for the cause" // a later release has further causes
}
