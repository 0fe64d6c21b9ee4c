package consulacl

import (
	"context"
	"net"
	"net/netip"
	"sync"
	"time"

	"ringkv/hashring/base/poll"
)

const (
	// probeInterval is how often Consul is probed for whether it has ACLs, and its settings are read. During an outage it
	// is probed every second.
	probeInterval = time.Minute
	// aclProbeInterval replaces it while Consul has ACLs, except for the settings. isolation.go depends on it.
	aclProbeInterval = 15 * time.Second
)

// Run probes Consul for ACL support and outages, and renews the rules of tokens, until ctx is done. The Control must get no
// request after that.
func (ac *Control) Run(ctx context.Context) error {
	defer ac.renewing.Wait()
	if !ac.Trust.On() && !ac.onLoopback() {
		ac.warnAuthOff()
		return nil
	}
	startRenewing := sync.OnceFunc(func() { ac.renewing.Go(func() { ac.keepRenewing(ctx) }) })
	var settingsRead time.Time
	for ac.Consul != nil && ctx.Err() == nil {
		began := time.Now()
		readsSettings := began.Sub(settingsRead) >= probeInterval
		answers := ac.probe(ctx, readsSettings)
		ac.checkIsolation(ctx, began)
		poll.Pause(ctx, time.Second)
		if !answers {
			settingsRead = time.Time{} // the agent may restart with others
			continue
		}
		if readsSettings {
			settingsRead = began
		}
		if !ac.Trust.On() {
			return nil
		}
		interval := probeInterval
		if *ac.acls.Load() {
			startRenewing()
			interval = aclProbeInterval - time.Second
		} else {
			settingsRead = time.Time{}
		}
		poll.Await(ctx, interval, ac.failed)
	}
	return nil
}

// probe finds out whether Consul has ACLs enabled, records the start or end of an outage, and
// reports whether Consul responded. Without ACLs, Consul allows everything even to a random token.
// With them it logs an error for such a token, so probeToken is sent only if the anonymous token
// may write.
func (ac *Control) probe(ctx context.Context, readsSettings bool) bool {
	ctx, cancel := context.WithTimeout(ctx, consulTimeout)
	defer cancel()
	began, questions := time.Now(), []Question{{ac.Placement, Write}, {unmatchedKey, Write}}
	a, err := ac.Consul.Ask(ctx, anonymous, questions)
	if err == nil {
		ac.noteAnswer(began)
	}
	// A Consul that doesn't know the anonymous token yet may allow it everything a moment later.
	isKnown := err == nil && !a.Unknown
	has, open, writesAll := true, isKnown && a.Allowed[0], !isKnown || a.Allowed[1]
	if open {
		a, err = ac.Consul.Ask(ctx, ac.probeToken, questions[:1])
		has = a.Unknown
	}
	if ctx.Err() == context.Canceled { // the program is shutting down
		return false
	}
	ac.refusal.Store(refusalError(err))
	if err != nil {
		ac.noteOutage(err)
		return false
	}
	ac.reached.Store(&began)
	ac.anonymousWritesAll.Store(writesAll)
	ac.endOutage()
	isComplete := !readsSettings || ac.readSettings(ctx, has)
	ac.noteACLs(has)
	ac.announceProbe()
	switch {
	case has && !ac.Trust.On():
		ac.warnAuthOff()
	case has && isKnown && (open || writesAll):
		ac.warn("Consul's ACLs allow anonymous writes, so everybody who reaches Consul can join or wreck the cluster: " +
			`set default_policy = "deny" in Consul's acl block, or restrict its anonymous token`)
	default:
		ac.warn("")
	}
	return isComplete
}

// readSettings notes the settings of the agent and the servers, and reports whether they are known. If Consul doesn't
// tell, the last answer stands.
func (ac *Control) readSettings(ctx context.Context, hasACLs bool) bool {
	if hasACLs && ac.Trust.On() {
		if settings, err := ac.Consul.ReadSettings(ctx); err == nil {
			ac.settings.Store(&settings)
		}
	}
	return ac.readListPolicy(ctx, hasACLs)
}

// noteOutage records that a probe has failed with err, and warns of it unless the last one has failed likewise.
func (ac *Control) noteOutage(err error) {
	ac.outage.CompareAndSwap(nil, new(time.Now()))
	cause := "Consul doesn't answer. During the outage"
	if refusal := refusalError(err); refusal != nil {
		cause = refusal.Detail + ". Meanwhile"
	}
	if ac.Trust.On() && !ac.IsIsolated() {
		ac.warn(cause+", only the ACL tokens that were used here before are served", "error", err)
	}
}

// isOpenToProxies computes Status.OpenToProxies.
func (ac *Control) isOpenToProxies() bool {
	acls, trust := ac.acls.Load(), ac.Trust.WithACLs()
	return acls != nil && *acls && !ac.LoopbackConfirmed && trust.On() && (trust.Has("127.0.0.1") || trust.Has("::1"))
}

// awaitProbe waits for the first successful probe, for consulTimeout at most unless r is patient.
func (ac *Control) awaitProbe(ctx context.Context, r Request) {
	_ = Client{control: ac, patient: r.Patient}.persist(ctx, func() error { // classify reports the failure
		if probed := ac.nextProbe(); ac.acls.Load() == nil {
			ctx, cancel := context.WithTimeout(ctx, consulTimeout)
			defer cancel()
			select {
			case <-probed:
			case <-ctx.Done():
				return errNotKnown
			}
		}
		return nil
	})
}

func (ac *Control) warnAuthOff() {
	ac.warn("authentication is off, so everybody who reaches " + ac.Addr +
		" can read and write all keys: see -trust")
}

// warn sets the warning that Status shows, and logs it if it is new. An empty text clears it.
func (ac *Control) warn(text string, logged ...any) {
	if before := ac.warning.Swap(&text); text != "" && (before == nil || *before != text) {
		ac.Log.Warn(text, logged...)
	}
}

// onLoopback reports whether the program listens on a loopback address only.
func (ac *Control) onLoopback() bool {
	host, _, _ := net.SplitHostPort(ac.Addr)
	ip, err := netip.ParseAddr(host)
	return err == nil && ip.IsLoopback()
}

// A Status is the part of the member "access" in /status that is about clients.
type Status struct {
	On      bool   `json:"on"`                // authentication is enabled
	Warning string `json:"warning,omitempty"` // an unsafe configuration, or a Consul outage
	// OpenToProxies says that Consul has ACLs, but a reverse proxy on this machine that adds no header would let its
	// clients bypass them, and that the operator hasn't confirmed that setting. With -trust any, Warning says more.
	OpenToProxies bool `json:"open_to_proxies,omitempty"`
	// KeyByKey says why Consul has been asked about each key of some token in the last ten minutes.
	KeyByKey string `json:"key_by_key,omitempty"`
}

// Status returns the current Status. A nil Control has the zero Status.
func (ac *Control) Status() Status {
	if ac == nil {
		return Status{}
	}
	s := Status{On: ac.Trust.On(), OpenToProxies: ac.isOpenToProxies(), KeyByKey: ac.whyKeyByKey()}
	if text := ac.warning.Load(); text != nil {
		s.Warning = *text
	}
	return s
}
