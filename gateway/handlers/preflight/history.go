package preflight

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"ringkv/gateway/formats/capacity"
	"ringkv/gateway/httpapi"
	"ringkv/hashring"
	"ringkv/hashring/base/humantext"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/nodeclient"
	"ringkv/hashring/protocol/record"
)

// History checks whether a change fits into the history of the nodes. It reserves nothing. Silent nodes are asked only if
// the result depends on them. If Capacity is nil, all changes fit.
type History struct{ nodeclient.Cluster }

// Mount adds POST /history-room, after the routes of /kv/. Like /room, it needs no permission on any key.
func (h History) Mount(router *httpapi.Router) {
	handleCheck(router, capacity.HistoryPath, func(w http.ResponseWriter, r *http.Request, body []byte) error {
		var since time.Time
		if query := r.URL.Query(); query.Has("since") {
			version, err := record.ParseVersion(query.Get("since"))
			if err != nil {
				return httpapi.BadRequest.WithDetail("since is " + err.Error())
			}
			if !version.IsZero() {
				since = version.Time()
			}
		}
		need, err := parseHistoryNeed(body)
		if err != nil {
			return httpapi.BadRequest.WithDetail(fmt.Sprintf(
				`the body must be like {"17":{"replaced":300,"written":200,"read":0}}: %.200s`, err))
		}
		shortfall, err := h.check(r.Context(), since, need)
		if err != nil {
			return err
		}
		return httpapi.JSON(w, http.StatusOK, struct {
			Success   bool   `json:"success"`
			Fits      bool   `json:"fits"`
			Shortfall string `json:"shortfall,omitempty"`
		}{true, shortfall == "", shortfall})
	})
}

func parseHistoryNeed(body []byte) (need capacity.HistoryNeed, _ error) {
	if err := json.Unmarshal(body, &need); err != nil {
		return nil, err
	}
	for slot, b := range need {
		switch {
		case slot < 0 || slot >= hashring.Slots:
			return nil, fmt.Errorf("there is no slot %d", slot)
		case max(b.Replaced, b.Written, b.Read) > maxSlotBytes, min(b.Replaced, b.Written, b.Read) < 0:
			return nil, fmt.Errorf("the bytes of slot %d are out of range", slot)
		}
	}
	return need, nil
}

// check asks the nodes in parallel, and returns why a change doesn't fit, or "" if it does.
func (h History) check(ctx context.Context, since time.Time, need capacity.HistoryNeed) (shortfall string, err error) {
	if h.Capacity == nil || len(need) == 0 {
		return "", nil
	}
	view := h.View()
	if view == nil {
		return "", httpapi.NoRing.WithDetail("the gateway doesn't know the nodes yet: try again")
	}
	var responsive, silent []placement.Member
	for _, m := range view.Members() {
		if h.IsSilent(m.ID) {
			silent = append(silent, m)
		} else {
			responsive = append(responsive, m)
		}
	}
	ask := func(ctx context.Context, m placement.Member) (asof.Capacity, error) { return h.Capacity(ctx, m, since) }
	capacities := nodeclient.AskAll(ctx, responsive, ask)
	worstCase := maps.Clone(capacities)
	for _, m := range silent {
		worstCase[m.ID] = asof.Capacity{Disabled: true}
	}
	if len(historyDeficits(need, view.Replicas, worstCase)) == 0 {
		return "", ctx.Err()
	}
	maps.Copy(capacities, nodeclient.AskAll(ctx, silent, ask))
	return describeDeficits(historyDeficits(need, view.Replicas, capacities)), ctx.Err()
}

// A deficit says why a node's share of a change doesn't fit into its history, and by how much.
type deficit struct {
	cause
	bytes int64 // zero if history is disabled
}

// A cause is the limit that a share exceeds.
type cause struct {
	flag     string // asof.Capacity.Flag, or empty for the disk
	disabled bool
}

// deficitOf compares a node's share with its capacity. If the share exceeds both limits, it returns the larger deficit.
func deficitOf(c asof.Capacity, share capacity.HistoryBytes) (_ deficit, fits bool) {
	if c.Disabled {
		return deficit{flag: c.Flag, disabled: true}, false
	}
	if c.AppendableBytes > 0 && share.Written+share.Replaced <= c.AppendableBytes { // a promise repeats the replaced line
		return deficit{}, true
	}
	// The old values that an undo reads may still be in segments, and enter history while it runs.
	entering := min(c.GarbageBytes, share.Read) + share.Replaced
	overLimit := c.RetainedBytes + entering - c.LimitBytes
	// A line that moves from a segment into history takes no further disk space.
	overDisk := c.RetainedBytes + share.Written - c.DiskBytes
	if c.ShareBytes > 0 { // but such a line counts against history's share of the free space
		shareAfterwards := c.ShareBytes + (entering-share.Written)/asof.FreeShare
		overDisk = min(overDisk, c.RetainedBytes+entering-shareAfterwards)
	}
	if overDisk > overLimit {
		return deficit{bytes: overDisk}, overDisk <= 0
	}
	return deficit{cause{flag: c.Flag}, overLimit}, overLimit <= 0
}

// historyDeficits returns, by node, the deficits that leave some slot of a change without a majority of replicas on
// which it fits. A node that has reported no capacity, since it is down, counts as fitting.
func historyDeficits(need capacity.HistoryNeed, replicasOf func(slot int) []placement.Replica,
	capacities map[string]asof.Capacity) map[string]deficit {
	shares := map[string]capacity.HistoryBytes{}
	for slot, bytes := range need {
		for _, replica := range replicasOf(slot) {
			shares[replica.ID] = shares[replica.ID].Plus(bytes)
		}
	}
	decisive := map[string]deficit{}
	for slot := range need {
		replicas, ofSlot := replicasOf(slot), map[string]deficit{}
		for _, replica := range replicas {
			capacity, reported := capacities[replica.ID]
			if d, fits := deficitOf(capacity, shares[replica.ID]); reported && !fits {
				ofSlot[replica.ID] = d
			}
		}
		if fitting := len(replicas) - len(ofSlot); fitting <= len(replicas)/2 {
			maps.Copy(decisive, ofSlot)
		}
	}
	return decisive
}

// describeDeficits returns one clause for each cause, or "" if there is no deficit.
func describeDeficits(deficits map[string]deficit) string {
	var causes []cause // in the order of their first nodes
	nodes, largest := map[cause][]string{}, map[cause]int64{}
	for _, id := range slices.Sorted(maps.Keys(deficits)) {
		d := deficits[id]
		if nodes[d.cause] == nil {
			causes = append(causes, d.cause)
		}
		nodes[d.cause] = append(nodes[d.cause], id)
		largest[d.cause] = max(largest[d.cause], d.bytes)
	}
	var clauses []string
	for _, c := range causes {
		clauses = append(clauses, c.describe(nodes[c], largest[c]))
	}
	return strings.Join(clauses, ", and ")
}

// describe returns the clause for some nodes, whose largest deficit is bytes.
func (c cause) describe(nodes []string, bytes int64) string {
	names, size := nodes[0], humantext.Size(bytes)
	if last := len(nodes) - 1; last >= maxNamed {
		names = humantext.FirstFew(nodes, maxNamed)
	} else if last > 0 {
		names = strings.Join(nodes[:last], ", ") + " and " + nodes[last]
	}
	if len(nodes) > 1 {
		size = "up to " + size
	}
	switch {
	case c.disabled:
		return fmt.Sprintf("history is disabled on %s by %s", names, c.flag)
	case c.flag == "":
		return fmt.Sprintf("the history of %s would exceed the free disk space by %s", names, size)
	}
	return fmt.Sprintf("the history of %s would exceed %s by %s", names, c.flag, size)
}
