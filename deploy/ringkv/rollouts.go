package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"ringkv/deploy/internal/client"
	"ringkv/gateway/changeset"
	"ringkv/gateway/rollout"
	"ringkv/gateway/settings"
)

const rolloutsPath = "/rollouts/"

var rolloutsCommand = command{
	name: "rollouts", args: "[PREFIX]", about: "lists the running rollouts of apply -rollout, or aborts one",
	more: `
  ringkv rollouts
  ringkv rollouts -abort app/

After -abort, all machines get the stored keys again, and the apply fails.`,
	json: "print each rollout as a JSON object on one line",
	prepare: func(flags *flag.FlagSet) func(context.Context, call) error {
		abort := flags.Bool("abort", false, "take back the rollout of the folder PREFIX. This needs key:write on its keys")
		return func(ctx context.Context, c call) error {
			if *abort {
				return abortRollout(ctx, c)
			}
			n, err := printRollouts(ctx, c)
			if n == 0 && err == nil {
				inform("no rollout is running here")
			}
			return err
		}
	},
}

func abortRollout(ctx context.Context, c call) error {
	if c.arg() == "" {
		return &settings.UsageError{Problem: "name the rollout's folder, as in ringkv rollouts -abort app/"}
	}
	folder := strings.TrimSuffix(c.arg(), "/") + "/"
	var ended rollout.Status
	request := client.Request{Method: http.MethodDelete, Path: rolloutsPath + folder}
	if err := c.gateway.Call(ctx, request, &ended); err != nil {
		return err
	} else if c.json {
		return c.printJSON(ended)
	}
	inform("taken back from %d of %s", ended.Reached, count(ended.Machines, "machine"))
	return nil
}

// rolloutsAround returns the rollouts whose folders overlap a prefix.
func (c call) rolloutsAround(ctx context.Context, prefix string) (all []rollout.Status, err error) {
	_, err = c.gateway.FetchJSON(ctx, client.Request{Path: strings.TrimSuffix(rolloutsPath, "/")}, &all)
	return slices.DeleteFunc(all, func(s rollout.Status) bool {
		return !strings.HasPrefix(s.Folder, prefix) && !strings.HasPrefix(prefix, s.Folder)
	}), err
}

// findRivals notes the rollouts that would change a key that the command is about. Call it before the keys are read,
// since a rollout may commit in between. Nodes and older gateways don't have the route.
func (p *plan[K]) findRivals(ctx context.Context, prefix string, isAbout func(key string) bool) {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	all, err := p.rolloutsAround(ctx, prefix)
	if f, failed := errors.AsType[*client.Failure](err); failed && f.Transient {
		p.rivalsErr = fmt.Errorf("nothing is to change, but a rollout may be running: %w", err)
	}
	p.rivals = slices.DeleteFunc(all, func(s rollout.Status) bool {
		return len(s.Keys) > 0 && !slices.ContainsFunc(s.Keys, isAbout)
	})
}

// checkRivals returns an error if a rival outlasts the plan. A write of one of its keys would end it, but a plan leaves
// out the keys that are as they should be.
func (p *plan[K]) checkRivals() error {
	if p.todo == 0 && p.rivalsErr != nil {
		return p.rivalsErr
	}
	for _, rival := range p.rivals {
		isPlanned := func(c changeset.Change) bool {
			_, is := slices.BinarySearch(rival.Keys, c.Key)
			return is || len(rival.Keys) == 0 // if they are unknown, any write counts
		}
		ends := slices.ContainsFunc(p.request.Changes, isPlanned)
		for s, err := range p.steps.All() {
			if err != nil {
				return err
			}
			ends = ends || isPlanned(s.Change) && !s.Skip && !s.Spared
		}
		if !ends {
			return fmt.Errorf("the keys won't stay as they are, since a change of %s is rolling out. Take it back with "+
				"ringkv rollouts -abort %[1]s, and run this command again", printable(rival.Folder))
		}
	}
	return nil
}

// printRollouts prints the rollouts whose folders overlap the argument, and returns their number.
func printRollouts(ctx context.Context, c call) (int, error) {
	all, err := c.rolloutsAround(ctx, c.arg())
	if err != nil {
		return 0, err
	}
	if c.json {
		return len(all), printEach(c, all)
	}
	for _, s := range all {
		begun := 0
		for left := s.Reached; left > 0 && begun < len(s.Waves); begun++ {
			left -= s.Waves[begun]
		}
		if _, err := fmt.Fprintf(c.out, "A change of %s is rolling out to %s since %s: %d of %s have it.\n"+
			"  Waves begun: %d of %d, with %s machines.\n", printable(s.Folder), printable(s.Service), shortTime(s.Began),
			s.Reached, count(s.Machines, "machine"), begun, len(s.Waves), firstFew(s.Waves)); err != nil {
			return 0, err
		}
	}
	return len(all), nil
}
