package status

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/docker/go-units"

	"ringkv/gateway/monitor/diagnosis"
	"ringkv/hashring/base/humantext"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/nodeclient"
)

// maxNamedNodes bounds the nodes that one line about history names.
const maxNamedNodes = 5

// shortages has the nodes whose history lacks room, by id.
type shortages map[string]asof.Shortage

// addKeys asks those nodes for the key that fills their history, which their /status leaves out.
func (s shortages) addKeys(ctx context.Context, client *nodeclient.Client, all []placement.Member) {
	withKey := slices.DeleteFunc(slices.Clone(all), func(m placement.Member) bool { return s[m.ID].KeyPercent == 0 })
	for id, shortage := range nodeclient.AskAll(ctx, withKey, client.Shortage) {
		if shortage != (asof.Shortage{}) {
			s[id] = shortage
		}
	}
}

// A sharedShortage is the worst shortage among some nodes that have the same cause.
type sharedShortage struct {
	asof.Shortage
	nodes []string
}

// byCause groups the nodes, so that each cause takes one line of the status.
func (s shortages) byCause() (groups []sharedShortage) {
	for _, id := range slices.Sorted(maps.Keys(s)) {
		own := s[id]
		i := slices.IndexFunc(groups, func(g sharedShortage) bool {
			return g.Short == own.Short && g.ByDisk == own.ByDisk && g.Key == own.Key
		})
		if i < 0 {
			groups = append(groups, sharedShortage{own, []string{id}})
			continue
		}
		groups[i].nodes = append(groups[i].nodes, id)
		needed := max(groups[i].NeededBytes, own.NeededBytes)
		missing := max(groups[i].MissingDiskBytes, own.MissingDiskBytes)
		if own.ReachSeconds < groups[i].ReachSeconds {
			groups[i].Shortage = own
		}
		groups[i].NeededBytes, groups[i].MissingDiskBytes = needed, missing
	}
	return groups
}

// historyTodos returns the status entries for histories that lack room. They name only keys that the client of r may
// read.
func (o *overview) historyTodos(r *http.Request, found shortages) (todos []diagnosis.Todo) {
	for _, group := range found.byCause() {
		key := "a key that this token may not read"
		if group.Key != "" && len(readableLocks(o.router, r, map[string]string{group.Key: ""})) > 0 {
			key = fmt.Sprintf("the key %.200q", group.Key)
		}
		todos = append(todos, group.todo(key))
	}
	return todos
}

// todo words the shortage. key is how it refers to the key that fills history.
func (g sharedShortage) todo(key string) diagnosis.Todo {
	nodes := humantext.FirstFew(g.nodes, maxNamedNodes)
	if !g.Short {
		return diagnosis.Todo{
			Trouble: fmt.Sprintf("%s is rewritten so often that it takes %d %% of the history on %s. Its short-lived "+
				"values are dropped early, so that other keys keep their history", key, g.KeyPercent, nodes),
			Do: "stop the client that rewrites it, or have it write less than once a minute: ringkv top shows which"}
	}
	cause := "it fills the " + humantext.Size(g.LimitBytes) + " that it may take"
	moreRoom := "restart the nodes one by one with a larger -history-size, or with a shorter -history"
	if g.ByDisk {
		cause, moreRoom = "the disk has no room for more", "free some space on the disk, or enlarge it"
	}
	moreRoom += g.need()
	trouble := fmt.Sprintf("the history on %s reaches back only %s instead of %s, since %s",
		nodes, roughly(g.ReachSeconds), roughly(g.RetentionSeconds), cause)
	if g.KeyPercent == 0 {
		return diagnosis.Todo{Trouble: trouble + ". No single key stands out", Do: moreRoom}
	}
	return diagnosis.Todo{Trouble: fmt.Sprintf("%s. %d %% of it belongs to %s", trouble, g.KeyPercent, key),
		Do: "have that key written less often: ringkv top shows by whom. History then grows back with time. " +
			"Otherwise " + moreRoom}
}

// need returns a further sentence with the room that the whole retention period takes, if the nodes have told it.
func (g sharedShortage) need() string {
	if g.NeededBytes == 0 {
		return ""
	}
	text := fmt.Sprintf(". At the present rate, %s need -history-size %s", roughly(g.RetentionSeconds), sizeFlag(g.NeededBytes))
	if g.MissingDiskBytes > 0 {
		text += fmt.Sprintf(", and %s more room on the disk", sizeFlag(g.MissingDiskBytes))
	}
	return text
}

// sizeFlag writes a size as a flag takes it, rounded up.
func sizeFlag(bytes int64) string {
	if bytes > units.GiB {
		return fmt.Sprint((bytes-1)/units.GiB+1, "GiB")
	}
	return fmt.Sprint((bytes-1)/units.MiB+1, "MiB")
}

// roughly writes a duration in its largest unit of which it has at least two, rounded down.
func roughly(seconds int64) string {
	const day = 24 * time.Hour
	switch d := time.Duration(seconds) * time.Second; {
	case d >= 2*day:
		return fmt.Sprint(int64(d/day), " days")
	case d >= 2*time.Hour:
		return fmt.Sprint(int64(d/time.Hour), " hours")
	case d >= 2*time.Minute:
		return fmt.Sprint(int64(d/time.Minute), " minutes")
	case d == time.Second:
		return "1 second"
	}
	return fmt.Sprint(seconds, " seconds")
}
