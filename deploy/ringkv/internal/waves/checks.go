package waves

import (
	"fmt"
	"slices"
	"time"
)

// A wave waits for the next run of each check, up to these intervals. Slower checks, as of certificates, would make
// every rollout last for days, and a node's own checks rarely depend on a key.
const (
	slowestOfService = time.Hour
	slowestOfNode    = 5 * time.Minute
)

// A Check is a health check in Consul.
type Check struct {
	Name, Output      string
	Warns, IsCritical bool
	OfService         bool          // the check belongs to the service, not to the node
	OfAgent           bool          // the check says whether the node's agent is alive
	OfMaintenance     bool          // the check exists only in maintenance mode
	Interval, Timeout time.Duration // zero if Consul doesn't tell, as for a TTL check
}

// IsAwaited reports whether a wave waits for the next run of the check.
func (c Check) IsAwaited() bool {
	return c.Interval <= slowestOfNode || (c.OfService && c.Interval <= slowestOfService)
}

// Checks are those of one machine: of its node, and of its instances of the service. It has none if the service or the
// check of an instance isn't registered.
type Checks []Check

// IsWithdrawn reports whether the machine is in maintenance mode, or gone.
func (cs Checks) IsWithdrawn() bool {
	return len(cs) == 0 || cs.InMaintenance() || slices.ContainsFunc(cs, func(c Check) bool { return c.OfAgent && c.IsCritical })
}

// InMaintenance reports whether the node or an instance is in maintenance mode.
func (cs Checks) InMaintenance() bool {
	return slices.ContainsFunc(cs, func(c Check) bool { return c.OfMaintenance })
}

// Warnings returns the name of each check that warns. Unlike IDs, names outlast a new registration.
func (cs Checks) Warnings() (names []string) {
	for _, c := range cs {
		if c.Warns {
			names = append(names, c.Name)
		}
	}
	return names
}

// newWarnings returns the checks that warn, less one for each of the old names.
func (cs Checks) newWarnings(old []string) (added Checks) {
	old = slices.Clone(old)
	for _, c := range cs {
		if i := slices.Index(old, c.Name); c.Warns && i >= 0 {
			old = slices.Delete(old, i, i+1)
		} else if c.Warns {
			added = append(added, c)
		}
	}
	return added
}

// Failure says why the machine fails, given its old Warnings. It is empty if the machine passes.
func (cs Checks) Failure(oldWarnings []string) string {
	if len(cs) == 0 {
		return "the service or its check is no longer registered there"
	} else if i := slices.IndexFunc(cs, func(c Check) bool { return c.IsCritical }); i >= 0 {
		return fmt.Sprintf("the check %q is critical: %.200q", cs[i].Name, cs[i].Output)
	} else if added := cs.newWarnings(oldWarnings); len(added) > 0 {
		return fmt.Sprintf("the check %q has begun to warn: %.200q", added[0].Name, added[0].Output)
	}
	return ""
}

// Hold returns how long the machine has to pass. The first half of the least hold is for its clients to act on the
// change. After that, each check must have run.
func (cs Checks) Hold(least time.Duration) time.Duration {
	hold := least
	for _, c := range cs {
		if c.IsAwaited() {
			hold = max(hold, least/2+c.Interval+min(c.Timeout, c.Interval))
		}
	}
	return hold
}
