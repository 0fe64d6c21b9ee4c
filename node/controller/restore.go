package controller

import (
	"fmt"
	"time"

	"ringkv/hashring/placement"
)

// Consul may lose the placement, or be restored from an old snapshot. The nodes remember it.

// restoreDelay is how long Consul must be back, and no node come or go, before a lost placement is
// restored. Until then, a node with a later one may still turn up.
const restoreDelay = 5 * time.Second

// uncertain reports whether Consul was out of reach a moment ago. What it says may be old or
// incomplete then.
func (s *state) uncertain() bool { return !s.outage.IsZero() && s.now.Sub(s.outage) < outageQuiet }

func (s *state) quiet() bool {
	return s.now.Sub(s.outage) >= restoreDelay && s.now.Sub(s.changed) >= restoreDelay
}

// mustAsk reports whether the nodes have to be asked what they know before anything is decided.
func (s *state) mustAsk(behind bool, asked time.Time) bool {
	if s.uncertain() {
		return s.quiet() && (s.stored == nil || s.behind())
	}
	return s.target().why != "" || behind || s.behind() || s.described(s.stored) != s.stored ||
		s.askedReplicas() > s.stored.Replicas || s.now.Sub(asked) >= auditEvery
}

// plainlyLost reports whether Consul has lost newest for sure: it holds nothing as late, and all
// nodes that answer have been heard. Restoring it needn't wait for a minute then, as that moves no
// data.
func (s *state) plainlyLost(newest *placement.Document) bool {
	if newest == nil || (s.stored != nil && s.stored.Generation >= newest.Generation) || !s.quiet() {
		return false
	}
	for _, c := range s.present {
		if _, answered := s.remembered[c.ID]; !answered {
			return false
		}
	}
	return true
}

// newest returns the latest placement that Consul or any node knows, nil if there is none. It is
// disputed if there are two of one generation. Then the one counts that more nodes remember, else
// Consul's.
func (s *state) newest() (d *placement.Document, disputed bool) {
	known := []*placement.Document{s.own}
	for _, c := range s.present {
		known = append(known, s.remembered[c.ID])
	}
	d = s.stored
	for _, r := range known {
		switch {
		case r == nil:
		case d == nil || r.Generation > d.Generation:
			d, disputed = r, false
		case r.Generation == d.Generation && !r.Same(d):
			disputed = true
			if s.remembering(r.Same) > s.remembering(d.Same) {
				d = r
			}
		}
	}
	return d, disputed
}

// remembering returns how many nodes remember a placement that matches.
func (s *state) remembering(matches func(*placement.Document) bool) (n int) {
	for _, r := range s.remembered {
		if r != nil && matches(r) {
			n++
		}
	}
	return n
}

// promised returns the highest generation that any slot has promised.
func (s *state) promised() (highest uint64) {
	for _, p := range s.progress {
		highest = max(highest, p.Promised)
	}
	return highest
}

// behind reports whether a node knows more than Consul holds, or there is no placement at all.
func (s *state) behind() bool {
	newest, disputed := s.newest()
	return newest == nil || newest != s.stored || disputed || s.promised() > newest.Generation
}

// lost says what Consul doesn't hold.
func (s *state) lost(newest *placement.Document) string {
	if promised := s.promised(); newest == s.stored && promised > newest.Generation {
		return fmt.Sprintf("Consul lost generation %d, which slots have promised", promised)
	}
	return fmt.Sprintf("Consul lost generation %d, which nodes remember", newest.Generation)
}

// restore proposes newest once more, above all that nodes remember or have promised. Slots that
// promised a lost generation refuse another one of the same number.
func (s *state) restore(newest *placement.Document) (*placement.Document, string, error) {
	if missing := s.missing(newest); 2*len(missing) >= len(newest.Nodes) {
		return nil, fmt.Sprintf("%s; it is restored once a majority of its nodes answers: "+
			"waiting for some of %s", s.lost(newest), names(missing)), nil
	}
	if rival := s.rival(newest); rival != "" && s.stored == nil {
		return nil, fmt.Sprintf("%s, but %s", s.lost(newest), rival), nil
	}
	why := fmt.Sprintf("restored generation %d, which Consul had lost", newest.Generation)
	if promised := s.promised(); promised > newest.Generation {
		why = fmt.Sprintf("restored generation %d above %d, which slots promised and Consul lost",
			newest.Generation, promised)
	}
	next, err := placement.Next(newest, newest.Nodes, why)
	if err == nil {
		next, err = next.Above(s.promised())
	}
	return next, why, err
}

// missing returns the nodes of d that haven't answered, or answer with another disk.
func (s *state) missing(d *placement.Document) (ids []string) {
	for _, n := range d.Nodes {
		_, answered := s.remembered[n.ID]
		if i := find(s.present, n.ID); i < 0 || !answered || s.present[i].Disk != n.Disk {
			ids = append(ids, n.ID)
		}
	}
	return ids
}
