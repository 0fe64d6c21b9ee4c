package status

import (
	"maps"
	"slices"

	"ringkv/gateway/monitor/diagnosis"
	"ringkv/hashring/base/humantext"
)

// keyByKey has the programs that have lately checked a token key by key, by the reason: see consulacl.Status.KeyByKey.
type keyByKey map[string][]string

func (k keyByKey) add(program, reason string) {
	if reason != "" {
		k[reason] = append(k[reason], program)
	}
}

func (k keyByKey) todos() (todos []diagnosis.Todo) {
	for _, reason := range slices.Sorted(maps.Keys(k)) {
		programs := slices.Sorted(slices.Values(k[reason]))
		todos = append(todos, diagnosis.Todo{
			Trouble: "ACL tokens are checked key by key at " + humantext.AndMore(programs[0], len(programs)-1) +
				", so each new key costs a call to Consul, and fails during a Consul outage",
			Do: "remove the cause if you can, which the log has in detail: " + reason})
	}
	return todos
}
