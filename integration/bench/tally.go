//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"ringkv/hashring/base/poll"
)

// backoff is about how long a client pauses after a failure or a refusal. It ignores Retry-After,
// as Consul's clients do.
const backoff = 100 * time.Millisecond

// A tally counts how requests have ended. It is safe for concurrent use.
type tally struct {
	mu        sync.Mutex
	latencies []time.Duration // of correct answers
	refusals  int
	failures  map[string]int // by cause
	first     error          // the first failure
}

func (t *tally) answered(latency time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.latencies = append(t.latencies, latency)
}

// add counts the requests of another tally, whose clients have stopped.
func (t *tally) add(other *tally) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.latencies = append(t.latencies, other.latencies...)
	t.refusals += other.refusals
	for cause, n := range other.failures {
		if t.failures == nil {
			t.failures, t.first = map[string]int{}, other.first
		}
		t.failures[cause] += n
	}
}

func (t *tally) forgetAnswers() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.latencies = nil
}

// failed counts an error and backs off. Errors after the end of ctx are the benchmark's own doing.
func (t *tally) failed(ctx context.Context, err error) {
	if ctx.Err() != nil {
		return
	}
	f := &failure{cause: "other"}
	errors.As(err, &f)
	t.mu.Lock()
	if f.refusal {
		t.refusals++
	} else {
		if t.failures == nil {
			t.failures, t.first = map[string]int{}, err
		}
		t.failures[f.cause]++
	}
	t.mu.Unlock()
	poll.Pause(ctx, backoff/2+rand.N(backoff))
}

// problems says how many requests have failed and why, and how many were refused.
func (t *tally) problems() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	total, causes := 0, []string{}
	for _, cause := range slices.Sorted(maps.Keys(t.failures)) {
		total += t.failures[cause]
		causes = append(causes, cause+": "+count(float64(t.failures[cause])))
	}
	text := count(float64(total)) + " failed"
	if total > 0 {
		text += " (" + strings.Join(causes, ", ") + ")"
	}
	return text + ", " + count(float64(t.refusals)) + " refused"
}

// summary describes a load that has run beside a scenario.
func (t *tally) summary() string {
	return fmt.Sprintf("%s answered, p99 %s; %s", number(t.answers()), duration(t.percentile(99)).text, t.problems())
}

// err is for measurements in which every request must get an answer.
func (t *tally) err() error {
	problems := t.problems()
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case t.first != nil:
		return fmt.Errorf("%s; the first: %w", problems, t.first)
	case t.refusals > 0:
		return errors.New(problems)
	case len(t.latencies) == 0:
		return errors.New("no request was answered")
	}
	return nil
}

// percentile returns a latency of the correct answers; 0 if there are none.
func (t *tally) percentile(p int) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.latencies) == 0 {
		return 0
	}
	slices.Sort(t.latencies)
	return t.latencies[min(len(t.latencies)*p/100, len(t.latencies)-1)]
}

func (t *tally) answers() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.latencies)
}

// counts is for measurements in which a request for existing keys may fail, but must not get a wrong answer.
func (t *tally) counts() (answered, unanswered int, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for cause, n := range t.failures {
		unanswered += n
		if cause == "wrong answer" || strings.HasPrefix(cause, "404") {
			err = fmt.Errorf("%d requests got a %s; the first failure: %w", n, cause, t.first)
		}
	}
	return len(t.latencies), unanswered + t.refusals, err
}

// figures are those of the answers, which came within some time.
func (t *tally) figures(took time.Duration) figures {
	return figures{rate: float64(t.answers()) / took.Seconds(), p50: t.percentile(50),
		p99: t.percentile(99)}
}

// A traffic is clients that each send their next request when the last one has ended.
type traffic struct {
	to      endpoint
	clients int
	request func(*client) error
	warmUp  time.Duration // answers in this time don't count, but failures do
	think   time.Duration // between two requests of a client
}

// start starts the clients. stop ends them, and may be called more than once.
func (tr traffic) start(ctx context.Context, t *tally) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	counted := time.Now().Add(tr.warmUp)
	var clients sync.WaitGroup
	for id := range tr.clients {
		clients.Go(func() {
			c := tr.to.client(ctx)
			c.id, c.timeout = id, 10*time.Second
			defer c.close()
			for ctx.Err() == nil {
				sent := time.Now()
				if err := tr.request(c); err != nil {
					t.failed(ctx, err)
				} else if now := time.Now(); now.After(counted) && ctx.Err() == nil {
					t.answered(now.Sub(sent))
				}
				if tr.think > 0 {
					poll.Pause(ctx, tr.think)
				}
			}
		})
	}
	return func() { cancel(); clients.Wait() }
}

// run sends requests for some time after the warm-up. Those under way at the end don't count.
func (tr traffic) run(ctx context.Context, d time.Duration) (figures, *tally) {
	t := new(tally)
	return tr.runInto(ctx, d, t), t
}

// runInto is run with a tally that may have earlier answers. The rate is that of the new ones.
func (tr traffic) runInto(ctx context.Context, d time.Duration, t *tally) figures {
	began, earlier := time.Now(), t.answers()
	stop := tr.start(ctx, t)
	poll.Pause(ctx, time.Until(began.Add(tr.warmUp+d)))
	took := time.Since(began) - tr.warmUp
	stop()
	f := t.figures(took)
	f.rate -= float64(earlier) / took.Seconds()
	return f
}
