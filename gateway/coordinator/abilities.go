package coordinator

import (
	"time"

	"ringkv/gateway/distance"
	"ringkv/gateway/wire"
)

// This file is the only place that asks what an implementation of Peers can do beyond that interface. The Peers of
// both programs have all of these abilities, and a test demands them of every fake.

// A Hearer is an implementation of Peers that also knows whether nodes are alive, as *wire.Pool does. Unheard
// returns how long a node has sent nothing although an answer is awaited. If the coordinator's Peers doesn't
// implement Hearer, every node that doesn't answer in time counts as down.
type Hearer interface {
	Unheard(node string) time.Duration
}

// A largeAwaiter reports whether a large value of a node is arriving right now. Without one, a read hedges meanwhile.
type largeAwaiter interface {
	AwaitsLarge(node string) bool
}

// A stopSource also reports the stops in late replies. The replica with the least room may always be the last to reply.
type stopSource interface {
	OnStop(note func(node string, stop wire.Stop))
}

// abilities are the optional interfaces of Peers. None is nil: lacking stands in for those that Peers doesn't have.
type abilities struct {
	Hearer
	distance.Source
	largeAwaiter
	stopSource
}

var (
	_ Hearer          = (*wire.Pool)(nil)
	_ distance.Source = (*wire.Pool)(nil)
	_ largeAwaiter    = (*wire.Pool)(nil)
	_ stopSource      = (*wire.Pool)(nil)
)

func abilitiesOf(peers Peers) abilities {
	return abilities{
		Hearer:       abilityOf[Hearer](peers, lacking{}),
		Source:       abilityOf[distance.Source](peers, lacking{}),
		largeAwaiter: abilityOf[largeAwaiter](peers, lacking{}),
		stopSource:   abilityOf[stopSource](peers, lacking{}),
	}
}

func abilityOf[Ability any](peers Peers, otherwise Ability) Ability {
	if ability, has := peers.(Ability); has {
		return ability
	}
	return otherwise
}

// hears reports whether Unheard can tell a node that is down from one that is slow.
func (a *abilities) hears() bool { return a.Hearer != lacking{} }

// lacking has each ability, and knows nothing.
type lacking struct{}

func (lacking) Unheard(string) time.Duration   { return 0 }
func (lacking) RoundTrip(string) time.Duration { return 0 }
func (lacking) AwaitsLarge(string) bool        { return false }
func (lacking) OnStop(func(string, wire.Stop)) {}
