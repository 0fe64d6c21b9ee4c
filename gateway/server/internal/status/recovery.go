package status

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/gateway/monitor/diagnosis"
	"ringkv/hashring/membership"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/nodeclient"
)

// This file finds out why nodes or the placement don't come back by themselves.

// findOutdatedDisks returns diagnosis.Facts.OutdatedDisks. It reads the marks that package highwater of the node writes.
func (o *overview) findOutdatedDisks(ctx context.Context, view *placement.View) map[string]string {
	if o.Consul == nil || len(view.Down())+len(view.Evicted()) == 0 {
		return nil
	}
	prefix := "ringkv/" + o.Service + "/marks/"
	// After an error, the nodes count as down. CheckConsul reports an outage.
	pairs, _, _ := o.Consul.Client.KV().List(prefix, (&api.QueryOptions{AllowStale: true}).WithContext(ctx))
	outdated := map[string]string{}
	for _, pair := range pairs {
		var mark struct {
			Refused string `json:"refused"`
		}
		if json.Unmarshal(pair.Value, &mark) == nil && mark.Refused != "" {
			outdated[placement.Identity(strings.TrimPrefix(pair.Key, prefix), mark.Refused)] = pair.Key
		}
	}
	return outdated
}

// findNamesakes returns diagnosis.Facts.Namesakes.
func (o *overview) findNamesakes(ctx context.Context, view *placement.View) map[string]string {
	if o.Consul == nil || len(view.Down())+len(view.Evicted()) == 0 {
		return nil
	}
	// After an error, no namesake is named. CheckConsul reports an outage.
	pairs, _, _ := o.Consul.Client.KV().List(membership.NamesakeKey(o.Service, ""),
		(&api.QueryOptions{AllowStale: true}).WithContext(ctx))
	var noted []placement.Member
	for _, pair := range pairs {
		var note membership.RosterNode
		if json.Unmarshal(pair.Value, &note) == nil && !view.Document().Knows(placement.Identity(note.ID, note.Disk)) {
			m := placement.Member{ID: note.ID, Addr: note.Addr, Disk: note.Disk}
			noted = append(noted, m)
		}
	}
	return nodeclient.AskAll(ctx, noted, func(ctx context.Context, m placement.Member) (string, error) {
		return m.Addr, o.CheckRuns(ctx, m)
	})
}

// statusWithoutPlacement returns the status of a gateway that knows no placement. Nodes with data may remember one.
func (o *overview) statusWithoutPlacement(ctx context.Context) *diagnosis.Status {
	status, snap := diagnosis.Unknown(o.WhyNotServing()), o.Source.Members.Snapshot()
	// An expired client certificate for Consul may be the cause.
	status.Todo = append(status.Todo, certificates{"gateway " + o.ID: o.Certificates()}.todos(time.Now())...)
	if snap == nil || o.Source.Trouble() != nil {
		return status
	}
	found := o.last.Get(ctx, nil, func(ctx context.Context, _ findings) (f findings) {
		ctx, cancel := context.WithTimeout(ctx, nodeQueryTimeout)
		defer cancel()
		withData := slices.DeleteFunc(snap.Answering(), func(m placement.Member) bool { return m.Cluster == "" })
		for _, doc := range nodeclient.AskAll(ctx, withData, o.Nodes.Remembered) {
			if doc != nil && (f.remembered == nil || doc.Generation > f.remembered.Generation) {
				f.remembered = doc
			}
		}
		return f
	})
	if found.remembered == nil {
		return status
	}
	return status.WithLostPlacement(found.remembered, snap.Answering())
}
