package plan

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/formats/changeset"
	"ringkv/gateway/formats/rollout"
)

// This file makes a plan fail if a running rollout would change its keys afterwards, and warns if the plan ends one.

// rivalsTimeout limits the request for the rollouts.
const rivalsTimeout = 10 * time.Second

// RolloutsAround returns the rollouts whose folders overlap a prefix.
func RolloutsAround(ctx context.Context, gateway *client.Client, prefix string) (all []rollout.Status, err error) {
	_, err = gateway.FetchJSON(ctx, client.Request{Path: "/rollouts"}, &all)
	return slices.DeleteFunc(all, func(s rollout.Status) bool { return !Overlaps(s.Folder, prefix) }), err
}

// Overlaps reports whether some key can begin with both prefixes.
func Overlaps(a, b string) bool { return strings.HasPrefix(a, b) || strings.HasPrefix(b, a) }

// FindRivals notes the rollouts that would change a key that the command is about. Call it before the keys are read,
// since a rollout may commit in between. Nodes don't have the route.
func (p *Plan) FindRivals(ctx context.Context, prefix string, isAbout func(key string) bool) {
	ctx, cancel := context.WithTimeout(ctx, rivalsTimeout)
	defer cancel()
	all, err := RolloutsAround(ctx, p.Gateway, prefix)
	if client.FailureOf(err).Transient {
		p.rivalsErr = fmt.Errorf("nothing is to change, but a rollout may be running: %w", err)
	}
	p.rivals = slices.DeleteFunc(all, func(s rollout.Status) bool {
		return len(s.Keys) > 0 && !slices.ContainsFunc(s.Keys, isAbout)
	})
}

// checkRivals returns an error if a rival outlasts the plan. A write of one of its keys would end it, but a plan leaves
// out the keys that are as they should be.
func (p *Plan) checkRivals() error {
	if p.todo == 0 && p.rivalsErr != nil {
		return p.rivalsErr
	}
	for _, rival := range p.rivals {
		isPlanned := func(c changeset.Change) bool {
			_, is := slices.BinarySearch(rival.Keys, c.Key)
			return is || len(rival.Keys) == 0 // if they are unknown, any write counts
		}
		ends := false
		for s, err := range p.steps.All() {
			if err != nil {
				return err
			}
			ends = ends || (isPlanned(s.Change) && !s.Skip && !s.Spared)
		}
		if !ends {
			return fmt.Errorf("the keys won't stay as they are, since a change of %s is rolling out. Roll it back with "+
				"ringkv rollouts -abort %[1]s, and run this command again", output.Printable(rival.Folder))
		}
	}
	return nil
}

// warnOfRollouts names the running rollouts that the plan may end, since it writes keys in their folders. If the gateway
// doesn't list them, it says nothing.
func (p *Plan) warnOfRollouts(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, rivalsTimeout)
	defer cancel()
	running, _ := RolloutsAround(ctx, p.Gateway, "")
	for _, r := range running {
		isWritten := func(c changeset.Change) bool { return !c.Check && strings.HasPrefix(c.Key, r.Folder) }
		for s, err := range p.steps.All() {
			if err == nil && slices.ContainsFunc(s.changes(), isWritten) {
				p.Hint("a change of %s is rolling out, and a write to its keys ends that rollout: see ringkv rollouts",
					output.Printable(r.Folder))
				break
			}
		}
	}
}
