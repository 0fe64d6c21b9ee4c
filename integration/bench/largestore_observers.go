//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"strings"
	"sync"
	"time"

	"ringkv/deploy/subprocess"
	"ringkv/gateway/monitor/diagnosis"
	"ringkv/hashring/base/poll"
)

// This file has what runs beside each step of large-store: a client that holds a lock, and a reader of the status.

// observations sum up all steps.
type observations struct {
	// mu guards the cluster's list of nodes, which a step changes while their memory is sampled.
	mu sync.Mutex

	lockRounds, statuses tally
	// nodePeaks and gatewayPeaks have a figure for each of steps.
	steps, nodePeaks, gatewayPeaks []string
}

// observe runs work. It also fails if the lock's holder sees an error, or if the status reports an outage.
func (r *largeRun) observe(ctx context.Context, step string, work func(context.Context) error) error {
	var session struct{ ID string }
	sessions := "http://" + r.d.addr + "/v1/session/"
	// A backup leaves out a key that is deleted with its session, so the lock doesn't change its count.
	err := subprocess.Ask(ctx, "PUT", sessions+"create", `{"TTL":"15s","Behavior":"delete","NodeChecks":[]}`, &session)
	if err != nil {
		return errors.Join(err, work(ctx))
	}
	var lockRounds, statuses tally
	stopLock := traffic{to: r.d.endpoint, clients: 1, think: 200 * time.Millisecond,
		request: r.lockHolder(session.ID)}.start(ctx, &lockRounds)
	stopStatus := traffic{clients: 1, think: time.Second, request: r.statusReader(step)}.start(ctx, &statuses)
	stopSampling := r.samplePeaks(ctx, step)
	err = subprocess.Await(ctx, "the client holds its lock", func(context.Context) error {
		if lockRounds.answers() == 0 {
			return errors.New(lockRounds.problems())
		}
		return nil
	})
	err = errors.Join(err, work(ctx))
	stopLock()
	stopStatus()
	stopSampling()
	fmt.Fprintf(os.Stderr, "%s: the lock's holder: %s; slowest %s. The status: %s\n", step, lockRounds.summary(),
		duration(lockRounds.percentile(100)).text, statuses.summary())
	r.seen.lockRounds.add(&lockRounds)
	r.seen.statuses.add(&statuses)
	if failure := lockRounds.err(); failure != nil {
		err = errors.Join(err, fmt.Errorf("the lock's holder: %w", failure))
	}
	if failure := statuses.err(); failure != nil {
		err = errors.Join(err, fmt.Errorf("the status: %w", failure))
	}
	return err
}

// lockHolder returns a round of a client that renews its session, checks that it still has its lock, and writes the
// lock's key. Unless the cluster has started empty, it also reads a random key.
func (r *largeRun) lockHolder(session string) func(*client) error {
	path, round, isHeld := "/v1/kv/locks/"+session, 0, false
	return func(c *client) error {
		if err := c.expectBody("PUT", "/v1/session/renew/"+session, "", session); err != nil {
			return err
		}
		if isHeld {
			if err := c.expectBody("GET", path, "", `"Session":"`+session); err != nil {
				return err
			}
		}
		round++
		if err := c.expectBody("PUT", path+"?acquire="+session, fmt.Sprint(round), "true"); err != nil {
			return err
		}
		isHeld = true
		if r.d.aged == nil {
			return nil
		}
		return r.readRandomKey(c)
	}
}

// statusReader returns a request that fails if the status reports an outage, since two nodes run at all times. It
// prints the status when its summary or its slow components change, and twice a minute.
func (r *largeRun) statusReader(step string) func(*client) error {
	var summary string
	var slow int
	var printed time.Time
	return func(c *client) error {
		status, err := r.d.status(c.ctx)
		if err != nil {
			return err
		}
		isNews := (status.Move == nil && status.Summary != summary) || len(status.Slow) != slow
		if isNews || time.Since(printed) > 30*time.Second {
			summary, slow, printed = status.Summary, len(status.Slow), time.Now()
			fmt.Fprintf(os.Stderr, "%s %s: %s\n", printed.Format(time.TimeOnly), step, describeStatus(status))
		}
		if status.State == diagnosis.Down {
			return &failure{cause: "false outage", detail: status.Summary}
		}
		return nil
	}
}

func describeStatus(s diagnosis.Status) string {
	var keys []int64
	for _, n := range s.Nodes {
		if n.Report != nil {
			keys = append(keys, n.Keys)
		}
	}
	text := fmt.Sprintf("%s Keys: %d.", s.Summary, keys)
	if s.Move != nil {
		text += fmt.Sprintf(" %.0f %% moved, %.0f s left.", 100*s.Move.Progress, s.MoveLeft)
	}
	for _, slow := range s.Slow {
		text += fmt.Sprintf(" Slow: %s (%s).", slow.Name, slow.Cause)
	}
	return text
}

// samplePeaks follows the anonymous memory of the programs. The kernel's own peak would include mapped data files.
func (r *largeRun) samplePeaks(ctx context.Context, step string) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var node, gateway float64
	var sampler sync.WaitGroup
	sampler.Go(func() {
		poll.Every(ctx, 200*time.Millisecond, nil, func(context.Context) {
			r.seen.mu.Lock()
			defer r.seen.mu.Unlock()
			for _, p := range r.d.nodes {
				node = max(node, meter{p}.status("RssAnon:"))
			}
			gateway = max(gateway, r.d.gateways.status("RssAnon:"))
		})
	})
	return func() {
		cancel()
		sampler.Wait()
		fmt.Fprintf(os.Stderr, "%s: peak memory of a node %s, of the gateway %s\n", step, size(node).text, size(gateway).text)
		r.seen.steps = append(r.seen.steps, step)
		r.seen.nodePeaks = append(r.seen.nodePeaks, size(node).text)
		r.seen.gatewayPeaks = append(r.seen.gatewayPeaks, size(gateway).text)
	}
}

func (r *largeRun) noteObservations() {
	seen := &r.seen
	r.note("peak memory of a node: "+strings.Join(seen.steps, "; "), strings.Join(seen.nodePeaks, "; "))
	r.note("the same of the gateway", strings.Join(seen.gatewayPeaks, "; "))
	r.note("rounds of the lock's holder in all steps; the slowest",
		seen.lockRounds.summary()+"; "+duration(seen.lockRounds.percentile(100)).text)
	r.note("requests for the status, which fail if it reports an outage", seen.statuses.summary())
}

// A moveSample is the status at a time when a new disk had some fraction of the keys.
type moveSample struct {
	at     time.Time
	copied float64
	status diagnosis.Status
}

// A moveAccuracy says how far the status was from the truth during a move.
type moveAccuracy struct {
	// points and factor are the largest errors among so many percentages and estimates of the time left.
	points, factor         float64
	factorAt               float64 // the fraction of the keys that was copied at the time of factor
	percentages, estimates int
	// falselyWell counts the reports that all is well, from when the move was known and keys were still missing.
	falselyWell int
}

// judgeMove compares samples with a move that was complete at end.
func judgeMove(samples []moveSample, end time.Time) (a moveAccuracy) {
	// The status is cached and sampled, so shorter times count as this long.
	const resolution = 3 * time.Second
	for _, s := range samples {
		if s.status.Move != nil {
			a.percentages++
			a.points = max(a.points, 100*math.Abs(s.status.Move.Progress-s.copied))
		}
		if s.status.MoveLeft > 0 {
			ratio := float64(max(s.status.Left(), resolution)) / float64(max(end.Sub(s.at), resolution))
			a.estimates++
			if factor := max(ratio, 1/ratio); factor > a.factor {
				a.factor, a.factorAt = factor, s.copied
			}
		}
		if a.percentages > 0 && s.copied < 1 && s.status.State == diagnosis.Well {
			a.falselyWell++
		}
	}
	return a
}

func (a moveAccuracy) String() string {
	if a.estimates == 0 {
		return fmt.Sprintf("%.1f points; it gave no time", a.points)
	}
	return fmt.Sprintf("%.1f points; a factor of %.1f", a.points, a.factor)
}

func (a moveAccuracy) err() error {
	switch {
	case a.percentages == 0:
		return errors.New("the status never showed the move")
	case a.falselyWell > 0:
		return fmt.Errorf("the status said %d times that all is well, while the new disk lacked keys", a.falselyWell)
	case a.points > 15 || a.factor > 3:
		return fmt.Errorf("the status was off by %v with %.1f %% copied, want at most 15 points and a factor of 3",
			a, 100*a.factorAt)
	}
	return nil
}
