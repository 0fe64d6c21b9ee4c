package clustercmd

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"ringkv/deploy/ringkv/internal/mirror"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/formats/checkpoint"
	"ringkv/gateway/monitor/diagnosis"
)

// This file has what mirrors add to the "To do" of ringkv status.

// maxMirrorLag is also the threshold of the alert RingkvMirrorBehind.
const maxMirrorLag = 5 * time.Minute

// idleTime returns for how long the mirror itself has made no progress. The checkpoint's version shows that also during
// the first copy, and if the source's clock is ahead.
func idleTime(c checkpoint.Checkpoint) (idle time.Duration) {
	if !c.Version.IsZero() {
		idle = mirror.AgeOf(c.Version.Time())
	}
	if read := c.LastRead(); !read.IsZero() {
		idle = max(idle, mirror.AgeOf(read))
	}
	return idle
}

// IsBehind reports whether a mirror, or an earlier one of its chain, needs attention for its lag.
func IsBehind(c checkpoint.Checkpoint) bool {
	hasReadSource := !c.LastRead().IsZero()
	return idleTime(c) >= maxMirrorLag || (hasReadSource && mirror.AgeOf(c.Time) >= maxMirrorLag)
}

func mirrorTodos(lags []MirrorLag) (todos []diagnosis.Todo) {
	for _, lag := range lags {
		todos = append(todos, todosOfMirror(lag.checkpoint)...)
	}
	return todos
}

func todosOfMirror(c checkpoint.Checkpoint) (todos []diagnosis.Todo) {
	add := func(trouble, do string) {
		todos = append(todos, diagnosis.Todo{Trouble: "the mirror in " + mirror.Name(c.Folder) + " " + trouble, Do: do})
	}
	switch {
	case c.DeletionRefused:
		add("has stopped at "+mirror.DescribeRefusedDeletion(c), "see what ringkv log shows there. "+mirror.DeleteAdvice)
	case idleTime(c) >= maxMirrorLag:
		add(fmt.Sprintf("is %v behind", idleTime(c)), "start ringkv mirror if it doesn't run, or read why it waits: "+
			"journalctl -u 'ringkv-mirror@*', or kubectl logs -l app=ringkv-mirror. If the source is lost, run ringkv promote "+
			mirror.FolderOperand(c.Folder))
	case IsBehind(c):
		add("is behind, since its source is itself a copy that is behind or incomplete",
			"run ringkv status in the source, "+output.Printable(c.Cluster)+", and see to the mirror that it names")
	}
	if mirror.MayHaveSessionKeys(c) {
		add("may have keys that end with their session, so a dead leader's key would outlast a failover",
			"start ringkv mirror, which removes them")
	}
	return todos
}

// withTodos appends to "todo" in the JSON object of a status. It leaves the other members as the gateway has sent them.
func withTodos(status []byte, todos []diagnosis.Todo) []byte {
	members := json.NewDecoder(bytes.NewReader(status))
	if _, err := members.Token(); err != nil || len(todos) == 0 {
		return status
	}
	for {
		var value json.RawMessage
		name, err := members.Token()
		if err != nil || members.Decode(&value) != nil {
			return status
		}
		var all []json.RawMessage
		if name != "todo" || json.Unmarshal(value, &all) != nil {
			continue
		}
		for _, todo := range todos {
			item, _ := json.Marshal(todo) // never fails for this type
			all = append(all, item)
		}
		list, _ := json.Marshal(all) // all items are valid
		end := int(members.InputOffset())
		return slices.Concat(status[:end-len(value)], list, status[end:])
	}
}
