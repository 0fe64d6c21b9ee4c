package changecmd

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"time"

	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/guards"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/deploy/ringkv/internal/rollouts"
	"ringkv/deploy/ringkv/internal/waves"
	"ringkv/gateway/formats/changeset"
)

// This file chooses the machines of a rollout, and refuses one that can't test its change.

// prepare chooses and announces the machines for a plan, unless the rollout would be refused.
func (r *rolloutRun) prepare(ctx context.Context, p *guards.GuardedPlan, folder string) (err error) {
	r.gateway, r.folder, r.step, r.plan.Change = p.Gateway, folder, p.Request, changeset.Encode(p.Request.Changes)
	r.Console = p.Console
	r.rest = p.Rest.Conditions(r.step)
	if r.checks, err = newServiceChecks(r.consulAddress, r.plan.Service); err != nil {
		return err
	}
	nodes, err := r.checks.read(ctx)
	if err != nil {
		return err
	}
	if _, err := r.choose(nodes, nil); err != nil {
		return err
	}
	err = r.post(ctx, url.Values{"dry-run": {""}})
	if err != nil && !(p.DryRun && client.FailureOf(err).Status == http.StatusForbidden) { // CI may only read
		return err
	}
	broken := r.brokenEarlier(nodes, false)
	failing, err := r.choose(nodes, broken)
	if err != nil {
		return err
	}
	const repair = "Repair them first. If the cause is another one, put them into maintenance mode, or raise -tolerate"
	if same := r.brokenEarlier(nodes, true); len(same) > r.Tolerate {
		return fmt.Errorf("this change was rolled back before, and these machines have failed since: %s. %s",
			rollouts.FirstFew(same), repair)
	} else if len(r.plan.Machines)-r.plan.Waves[0] < len(broken)-r.Tolerate {
		return fmt.Errorf("too little of the service is left for another attempt, since these machines still fail "+
			"after earlier ones: %s. %s", rollouts.FirstFew(broken), repair)
	}
	if err := r.checkSpared(nodes, failing); err != nil {
		return err
	}
	if len(failing) > 0 {
		r.Hint("failing already, and so left out until the keys change: %s", rollouts.FirstFew(failing))
	}
	r.Inform("%s of %s will get the change first, in %s of %s, each held for %v", output.Count(len(r.plan.Machines), "machine"),
		output.Printable(r.plan.Service), output.Count(len(r.plan.Waves), "wave"), rollouts.FirstFew(r.plan.Waves), r.longestHold(nodes))
	return nil
}

// checkSpared refuses a rollout whose first wave has all working machines only because the others fail. Machines in
// maintenance mode don't count: their operator has made the service that small.
func (r *rolloutRun) checkSpared(nodes checkedNodes, failing []string) error {
	failing = slices.DeleteFunc(slices.Clone(failing), func(name string) bool {
		return nodes.checksOf(name).InMaintenance()
	})
	working := len(r.plan.Machines)
	all := working + len(failing)
	takesAllWorking := r.plan.Waves[0] >= working
	isMeantToSpare := r.Sizes.For(all)[0] < all
	if !takesAllWorking || !isMeantToSpare {
		return nil
	}
	next := "Make the first of -waves smaller"
	if working == 1 {
		next = "Try the change on a failing machine by hand, and roll it out once that passes its checks"
	}
	return fmt.Errorf("the first wave would have all that still works of %s (%s), so a bad value would end the "+
		"service. These machines fail: %s. %s. To change all machines at once, leave out -rollout",
		output.Printable(r.plan.Service), rollouts.FirstFew(r.plan.Machines), rollouts.FirstFew(failing), next)
}

// choose puts the nodes that pass and aren't broken into the plan, and returns the others.
func (r *rolloutRun) choose(nodes checkedNodes, broken []string) (failing []string, _ error) {
	service := output.Printable(r.plan.Service)
	r.plan.Machines, r.plan.Warnings = nil, map[string][]string{}
	for _, name := range slices.Sorted(maps.Keys(nodes)) {
		n := nodes[name]
		switch warnings := n.checks.Warnings(); {
		case n.checks == nil:
			return nil, fmt.Errorf("%s has no health check on %s, so a bad value would pass: add one", service,
				output.Printable(n.name))
		case !slices.ContainsFunc(n.checks, func(c waves.Check) bool { return c.OfService && c.IsAwaited() }):
			return nil, fmt.Errorf("no check of %s on %s runs once an hour, so a bad value would pass: shorten an interval",
				service, output.Printable(n.name))
		case n.checks.Failure(warnings) != "" || slices.Contains(broken, n.name):
			failing = append(failing, n.name)
		default:
			if r.plan.Machines = append(r.plan.Machines, n.name); len(warnings) > 0 {
				r.plan.Warnings[n.name] = warnings
			}
		}
	}
	if r.plan.Waves = r.Sizes.For(len(r.plan.Machines)); len(nodes) == 0 {
		return nil, fmt.Errorf("Consul has no service %s that this token may read: see consul catalog services", service)
	} else if len(r.plan.Machines) == 0 {
		return nil, fmt.Errorf("no machine of %s passes its checks. To repair them all at once, leave out -rollout", service)
	}
	return failing, nil
}

// recentAttempt is how long an attempt is blamed for a machine that is gone, or holds up another change.
const recentAttempt = time.Hour

// brokenEarlier returns the machines that are worse than before an earlier attempt, or before one of the same change.
func (r *rolloutRun) brokenEarlier(nodes checkedNodes, sameChange bool) (names []string) {
	for _, attempt := range r.status.Earlier {
		for name, warnings := range attempt.Reached {
			checks := nodes.checksOf(name)
			counts := r.status.Began.Sub(attempt.Time) < recentAttempt || (attempt.Repeated && !checks.IsWithdrawn())
			if counts && (attempt.Repeated || !sameChange) && !checks.InMaintenance() && checks.Failure(warnings) != "" {
				names = append(names, name)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// longestHold returns how long a wave is held at most, and remarks on the checks that are slow or can't tell.
func (r *rolloutRun) longestHold(nodes checkedNodes) time.Duration {
	longest, named := r.Hold, map[string]bool{}
	for _, name := range r.plan.Machines {
		longest = max(longest, nodes.checksOf(name).Hold(r.Hold))
		for _, c := range nodes.checksOf(name) {
			remark := ""
			switch {
			case !c.IsAwaited():
				remark = fmt.Sprint("runs only every ", c.Interval, ", and no wave waits for it")
			case waves.Checks{c}.Hold(r.Hold) > r.Hold:
				remark = fmt.Sprint("runs every ", c.Interval, ", so its wave is held for longer than -hold")
			case c.Warns:
				remark = "already warns, which doesn't stop a rollout"
			case c.OfService && c.Interval == 0:
				remark = "has no interval, so make -hold long enough for it to notice a bad value"
			}
			if remark != "" && !named[c.Name] && len(named) < rollouts.MaxNamed {
				named[c.Name] = true
				r.Hint("the check %q of %s %s", c.Name, output.Printable(name), remark)
			}
		}
	}
	return longest
}
