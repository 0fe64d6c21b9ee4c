package access

import (
	"context"
	"net"
	"net/netip"
	"time"

	"ringkv/hashring/poll"
)

// lookEvery is how often Consul is asked whether it has ACLs. While it doesn't answer, it is asked
// every second.
const lookEvery = time.Minute

// Run finds out what Consul is like, until ctx is done. No request may come after that.
func (ac *Control) Run(ctx context.Context) error {
	defer ac.renewing.Wait()
	if !ac.Trust.On() && !ac.onLoopback() {
		ac.warnOff()
		return nil
	}
	for ac.Consul != nil && ctx.Err() == nil {
		answers := ac.look(ctx)
		poll.Pause(ctx, time.Second)
		if !answers {
			continue
		}
		if !ac.Trust.On() {
			return nil
		}
		select {
		case <-time.After(lookEvery):
		case <-ac.failed:
		case <-ctx.Done():
		}
	}
	return nil
}

// look asks Consul whether it has ACLs, and reports whether it answers. Without them, any token may
// do everything, even one that was made up. Consul logs an error for such a token, so it is sent only
// if everybody may do everything.
func (ac *Control) look(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	question := []Question{{ac.Placement, Write}}
	a, err := ac.Consul.Ask(ctx, anonymous, question)
	has, open := true, err == nil && !a.Unknown && a.Allowed[0]
	if open {
		a, err = ac.Consul.Ask(ctx, ac.madeUp, question)
		has = a.Unknown
	}
	if ctx.Err() == context.Canceled { // the program ends
		return false
	}
	if err != nil {
		if ac.outage.CompareAndSwap(nil, new(time.Now())) && ac.Trust.On() {
			ac.complain("Consul gave no answer about tokens", "error", err)
			ac.warn("Consul doesn't answer. Until it does, a token can only do what Consul allowed it " +
				"in the two minutes before")
		}
		return false
	}
	ac.outage.Store(nil)
	if ac.acls.Swap(&has) == nil {
		close(ac.met)
	}
	switch {
	case has && !ac.Trust.On():
		ac.warnOff()
	case has && open:
		ac.warn("Consul allows everybody to write its keys, so everybody can write ringkv's as well: " +
			`set default_policy = "deny" in Consul's acl block, or take rights from its anonymous token`)
	default:
		ac.warn("")
	}
	return true
}

// meet waits until Consul has said whether it has ACLs, though not for long.
func (ac *Control) meet(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	select {
	case <-ac.met:
	case <-ctx.Done():
	}
}

func (ac *Control) warnOff() {
	ac.warn("everybody who reaches " + ac.Addr + " can read and write all keys: see -trust")
}

// warn logs a warning once, and keeps it for Status.
func (ac *Control) warn(text string) {
	if before := ac.warning.Swap(&text); text != "" && (before == nil || *before != text) {
		ac.Log.Warn(text)
	}
}

// onLoopback reports whether only programs on this machine reach this one.
func (ac *Control) onLoopback() bool {
	host, _, _ := net.SplitHostPort(ac.Addr)
	ip, err := netip.ParseAddr(host)
	return err == nil && ip.IsLoopback()
}

// A Status is what /status shows as access.
type Status struct {
	On      bool   `json:"on"`                // clients need rights
	Warning string `json:"warning,omitempty"` // what is dangerous
}

// Status returns what /status shows.
func (ac *Control) Status() Status {
	if ac == nil {
		return Status{}
	}
	s := Status{On: ac.Trust.On()}
	if text := ac.warning.Load(); text != nil {
		s.Warning = *text
	}
	return s
}
