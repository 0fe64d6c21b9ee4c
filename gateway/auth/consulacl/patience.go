package consulacl

import (
	"context"
	"time"

	"ringkv/hashring/base/reqtrace"
)

// This file lets a patient request outlast a stall of Consul, such as an election. Consul's clients
// don't retry, because Consul itself holds their requests for that long. A waiting request makes no
// calls: the probes of Run tell it when Consul is back.

const (
	// maxStall is how long a patient request waits for a decision, like Consul's rpc_hold_timeout.
	maxStall = 7 * time.Second
	// maxWaiting bounds the patient requests whose first attempt has failed.
	maxWaiting = 2048
	// maxUnverifiedWaiting is how many of those may have tokens never seen valid.
	maxUnverifiedWaiting = maxWaiting / 2
)

// persist calls attempt, and for a patient client repeats it until it succeeds or maxStall has passed.
// It returns the error of the last attempt.
func (c Client) persist(ctx context.Context, attempt func() error) error {
	ac := c.control
	deadline, recovered := time.Now().Add(maxStall-c.waited), ac.nextProbe()
	err := attempt()
	if err == nil || !c.patient {
		return err
	}
	defer reqtrace.Waited(ctx, reqtrace.Consul, time.Now())
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	if !ac.isVerified(c.id) {
		release, refusal := ac.unverifiedWaiting.Hold(ctx)
		if refusal != nil {
			return err
		}
		defer release()
	}
	release, refusal := ac.waiting.Hold(ctx)
	if refusal != nil {
		return err
	}
	defer release()
	for err != nil {
		if err != errSlow && err != errBusy { // those errors have taken their time, and no probe need follow them
			select {
			case <-recovered:
			case <-ctx.Done():
			}
		}
		if ctx.Err() != nil {
			break
		}
		recovered = ac.nextProbe()
		err = attempt()
	}
	return err
}

// nextProbe returns a channel that is closed when Consul next answers a probe.
func (ac *Control) nextProbe() <-chan struct{} { return *ac.probed.Load() }

// announceProbe wakes the requests that wait for Consul to answer a probe.
func (ac *Control) announceProbe() { close(*ac.probed.Swap(new(make(chan struct{})))) }
