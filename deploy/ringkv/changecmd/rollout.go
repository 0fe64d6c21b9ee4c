package changecmd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"time"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/guards"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/deploy/ringkv/internal/plan"
	"ringkv/deploy/ringkv/internal/rollouts"
	"ringkv/deploy/ringkv/internal/waves"
	"ringkv/gateway/formats/changeset"
	"ringkv/gateway/formats/rollout"
	"ringkv/gateway/program/settings"
	"ringkv/hashring/base/poll"
)

// This file drives apply -rollout, between the confirmation of the plan and its transaction. Package waves makes the
// decisions, and the gateways end a rollout whose driver has gone.

const (
	takenBackStatus = 3 // the exit status if some machines have had the change, and the keys stay as they were
	pollEvery       = time.Second
)

// A rolloutRun is the part of an apply that shows the change to the machines of a service.
type rolloutRun struct {
	waves.Rules
	consulAddress string
	plan          rollout.Plan

	*output.Console
	gateway *client.Client
	checks  serviceChecks
	folder  string
	step    client.OneStep // the transaction that follows the last wave
	judge   *waves.Judge
	looked  time.Time      // when Consul was last asked; zero after an error
	status  rollout.Status // the gateway's last response. Its ID is empty until the rollout has begun
	shown   int            // how many machines may have the change, since a request for a wave may have lost its response

	keys      []string        // the planned ones, sorted
	unwatched map[string]bool // the keys in which checkUntested has found no fault, and whether after the last wave

	rest client.OneStep // the final transaction's conditions on other keys, which are checked before each step forward

	warnOfGateways sync.Once
}

func newRolloutRun(flags *cli.Flags) *rolloutRun {
	r := &rolloutRun{Sizes: waves.Sizes{"1", "5%", "25%"}}
	flags.StringVar(&r.plan.Service, "rollout", "", "first show the change to the machines of this Consul `service` in "+
		"waves, and roll it back if their health checks fail. Each machine must read its keys below /as/MACHINE")
	flags.Var(&r.Sizes, "waves", "with -rollout, the `sizes` of the waves, rounded up. The last size repeats")
	flags.DurationVar(&r.Hold, "hold", time.Minute, "with -rollout, how long a wave's checks must pass before the "+
		"next wave. It is extended until each check has run in its second half")
	flags.DurationVar(&r.Grace, "grace", 30*time.Second, "with -rollout, how long a machine's checks may fail in "+
		"total, as during a restart, and how long the machine may take to read the change")
	flags.IntVar(&r.Tolerate, "tolerate", 0, "with -rollout, the `number` of machines that may exceed -grace")
	flags.StringVar(&r.consulAddress, "consul", "", "with -rollout, the `address` of the Consul agent that is asked "+
		"for health checks. Defaults to CONSUL_HTTP_ADDR, then to 127.0.0.1:8500")
	return r
}

func (r *rolloutRun) isWanted() bool { return r.plan.Service != "" }

// checkFlags refuses the settings of a rollout without a service, since the change would reach all machines at once.
func (r *rolloutRun) checkFlags(flags *cli.Flags, p *guards.GuardedPlan) error {
	for _, name := range []string{"rollout", "waves", "hold", "grace", "tolerate", "consul"} {
		if flags.Given(name) && !r.isWanted() {
			return &settings.UsageError{Problem: "-" + name + " needs the name of a service, as in -rollout web"}
		}
	}
	if r.isWanted() && (p.KeyByKey || p.IncludeLocked) {
		return &settings.UsageError{Problem: "-rollout can't be combined with -key-by-key or -include-locked"}
	} else if r.Hold < pollEvery || r.Grace < 3*pollEvery || r.Tolerate < 0 {
		return &settings.UsageError{Problem: "-hold is at least 1s, -grace at least 3s, and -tolerate at least 0"}
	}
	return nil
}

func (r *rolloutRun) post(ctx context.Context, query url.Values) error {
	body, _ := json.Marshal(r.plan) // never fails for this type
	return r.gateway.Call(ctx,
		client.Request{Method: http.MethodPost, Path: rolloutsPath + r.folder, Query: query, Body: body}, &r.status)
}

// run returns nil once all waves have passed. The caller then commits the step, and calls end in any case.
func (r *rolloutRun) run(ctx context.Context) error {
	if err := r.post(ctx, nil); err != nil {
		return err
	}
	r.judge, r.looked, r.unwatched = waves.NewJudge(r.Rules, r.plan.Machines), time.Now(), map[string]bool{}
	for _, c := range r.step.Changes {
		r.keys = append(r.keys, c.Key)
	}
	slices.Sort(r.keys)
	switch err := r.drive(ctx); {
	case err == nil:
		r.Inform("%s all waves have passed", output.ShortTime(time.Now()))
		return nil
	case r.shown == 0:
		return fmt.Errorf("the first wave can't begin: %w", err)
	default:
		r.judge.Confirm(rollout.Progress{Reached: r.shown})
		r.end(ctx)
		r.awaitRecovery(ctx)
		return &settings.Exit{Status: takenBackStatus, Err: fmt.Errorf("rolled back in wave %d, on %d of %s: %w. No "+
			"key was changed", r.judge.Wave, r.shown, output.Count(len(r.plan.Machines), "machine"), err)}
	}
}

// drive polls until all waves have passed. Time without answers counts neither for nor against the machines.
func (r *rolloutRun) drive(ctx context.Context) error {
	for answered := time.Now(); ; poll.Pause(ctx, pollEvery) {
		verdict, err := r.poll(ctx)
		conflicts := client.Conflicts(err)
		switch f, fromGateway := errors.AsType[*client.Failure](err); {
		case ctx.Err() != nil:
			return errors.New("the command was interrupted")
		case verdict != nil, r.status.Passed:
			return verdict
		case err == nil:
			answered = time.Now()
		case len(conflicts) > 0:
			return fmt.Errorf("%s: %s", output.Printable(conflicts[0].Key), plan.ExplainConflict(conflicts[0]))
		case fromGateway && !f.Transient, time.Since(answered) >= r.Grace:
			return err
		default:
			r.looked = time.Time{}
		}
	}
}

// poll renews the lease, looks at the keys and the machines, and makes the progress that they allow. So a wave only ever
// begins right after such a look. A verdict takes the rollout back.
func (r *rolloutRun) poll(ctx context.Context) (verdict, err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, min(rollouts.PollTimeout, r.Grace), rollouts.ErrNoAnswer)
	defer cancel()
	if err := r.renew(ctx, r.status.Progress); err != nil || r.status.Passed {
		return nil, err
	}
	if err := r.check(ctx, client.OneStep{Path: r.step.Path, Changes: plan.AsChecks(r.step.Changes)}); err != nil {
		return nil, err
	}
	now := time.Now()
	// More than PollTimeout passes if this process was suspended, and so has seen nothing.
	// A look after an error counts for one interval, or a rollout of which every second poll fails would never end.
	since := cmp.Or(r.looked, now.Add(-pollEvery))
	r.looked = now
	sights, err := r.look(ctx)
	if err != nil {
		return nil, err
	}
	next, losses, verdict := r.judge.Observe(sights, min(now.Sub(since), rollouts.PollTimeout))
	for _, loss := range losses[:min(len(losses), rollouts.MaxNamed)] {
		r.Hint("%s", output.Line(loss))
	}
	if verdict != nil || next == r.status.Progress {
		return verdict, nil
	}
	if r.status.Reached > 0 && r.status.Held == r.status.Reached {
		if done, verdict, err := r.checkUntested(ctx, next.Passed); !done {
			return verdict, err
		}
	}
	if err := r.checkRest(ctx); err != nil {
		return nil, err
	}
	err = r.renew(ctx, next)
	if f, failed := errors.AsType[*client.Failure](err); !failed || f.Transient {
		r.shown = max(r.shown, next.Reached)
	}
	return nil, err
}

// look joins the checks in Consul with what the gateway has last said of the machines' reads.
func (r *rolloutRun) look(ctx context.Context) (sights []waves.Sight, _ error) {
	nodes, err := r.checks.read(ctx)
	for i, name := range r.plan.Machines {
		s := waves.Sight{Checks: nodes.checksOf(name)}
		if _, s.Silent = slices.BinarySearch(r.status.Silent, i); i < len(r.status.Read) {
			s.Read = r.status.Read[i]
		}
		if key, owes := r.status.Owed[i]; owes && uint(key) < uint(len(r.keys)) {
			s.Owed = r.keys[key]
		}
		sights = append(sights, s)
	}
	return sights, err
}

func (r *rolloutRun) renew(ctx context.Context, to rollout.Progress) error {
	request := r.request(http.MethodPut)
	request.Body, _ = json.Marshal(to) // never fails for this type
	var status rollout.Status
	if _, err := r.gateway.FetchJSON(ctx, request, &status); err != nil {
		return err
	} else if status.Reached > len(r.plan.Machines) {
		return client.ErrUnreadable
	}
	r.status = status
	if wave := r.judge.Confirm(status.Progress); len(wave) > 0 {
		r.Inform("%s wave %d: %s (%d of %d)", output.ShortTime(time.Now()), r.judge.Wave, rollouts.FirstFew(wave), status.Reached,
			status.Machines)
	}
	return nil
}

// checkRest fails if somebody has written or created another key of the folder, so that the final transaction would
// fail. It leaves all other errors to that transaction, which has a way around them.
func (r *rolloutRun) checkRest(ctx context.Context) error {
	if len(r.rest.Changes) == 0 {
		return nil
	}
	if deadline, ok := ctx.Deadline(); ok { // the poll needs the other half to renew the rollout
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(deadline)/2)
		defer cancel()
	}
	err := r.check(ctx, r.rest)
	if r.rest.Query != nil && plan.MayBeRefusedCondition(err, len(r.rest.Changes)) {
		err = r.check(ctx, client.OneStep{Path: r.rest.Path, Changes: r.rest.Changes})
	}
	if client.FailureOf(err).Status == http.StatusPreconditionFailed {
		return err
	}
	return nil
}

// check sends a transaction that has only checks.
func (r *rolloutRun) check(ctx context.Context, step client.OneStep) error {
	_, err := r.gateway.FetchJSON(ctx, client.Request{Method: http.MethodPost, Path: step.Path, Query: step.Query,
		Body: changeset.Encode(step.Changes)}, new(changeset.Result))
	return err
}

// end removes the rollout, if one has begun. That takes the change back unless it has been committed.
func (r *rolloutRun) end(ctx context.Context) {
	if r.status.ID == "" {
		return
	}
	ctx, cancel := context.WithTimeoutCause(context.WithoutCancel(ctx), rollouts.PollTimeout, rollouts.ErrNoAnswer)
	defer cancel()
	err := r.gateway.Call(ctx, r.request(http.MethodDelete), new(rollout.Status))
	r.status.ID = ""
	if err != nil && client.FailureOf(err).Status != http.StatusConflict { // that status says that it has ended already
		r.Hint("can't end the rollout now, so the gateways will end it within %v: %v", rollout.Lease, err)
	}
}

// awaitRecovery gives the reached machines their grace to pass again, and names those that don't.
func (r *rolloutRun) awaitRecovery(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, r.Grace)
	defer cancel()
	var failing []string
	for ; ctx.Err() == nil; poll.Pause(ctx, pollEvery) {
		if nodes, err := r.checks.read(ctx); err == nil {
			failing = r.judge.Unrecovered(nodes.checksOf)
		}
		if len(failing) == 0 {
			return
		}
	}
	if len(failing) > 0 {
		r.Hint("still failing without the change: %s. See whether their clients run, and have restored their files",
			rollouts.FirstFew(failing))
	}
}

func (r *rolloutRun) request(method string) client.Request {
	return client.Request{Method: method, Path: rolloutsPath + r.folder, Query: url.Values{"id": {r.status.ID}}}
}
