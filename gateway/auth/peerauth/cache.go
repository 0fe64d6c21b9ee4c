package peerauth

import (
	"context"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/consul/api"
)

// This file keeps the list of gateways current without having Consul's leader send all of it to each node at each poll.
//
//	the leader's index ── unchanged ──► the last list
//	  └── changed ──► the agent's stream ── has that index ──► its list
//	                    └── otherwise ──► a full read from the leader
//
// The agent answers a blocking query from its stream, for which the servers send only changes. But that stream doesn't
// say if it lags, is stuck, or is filtered by ACLs, and revocation depends on all three. So the leader is asked at each
// poll, and no list is older than a full read would be. An agent with use_streaming_backend = false has no stream, so
// each change of a gateway then takes a full read.

const (
	// fullReadInterval is the longest time between two full reads. While no gateway changes, only they show that the
	// token has lost a right. Only they correct a stream that drops a deregistration, yet reports the current index.
	fullReadInterval = 10 * time.Minute
	// streamWait is how long the agent's stream may take to catch up. It is a part of admitTimeout.
	streamWait = 50 * time.Millisecond
	// maxRemoved bounds the keys in one filter expression, which the leader evaluates for each gateway.
	maxRemoved = 8
	// unusedTag is a tag that no registration has. A query for it returns the index of the service and no entries.
	unusedTag = "ringkv-index-only"
)

// A cachedList is the last listing of a service. It is for one goroutine at a time.
type cachedList struct {
	service
	last     listing   // zero after an error, since Consul may come back with other data under the same index
	fullRead time.Time // when the leader last sent all entries
}

// get returns the current listing. The caller must not modify it.
func (c *cachedList) get(ctx context.Context) (l listing, err error) {
	current := false
	// An empty list costs nothing to read, and may be empty only because the token can't see the service.
	if len(c.last.entries) > 0 && !c.last.filtered && time.Since(c.fullRead) < fullReadInterval {
		l, current, err = c.update(ctx)
	}
	if err == nil && !current {
		c.fullRead = time.Now()
		l, err = c.read(ctx, "", api.QueryOptions{})
	}
	c.last = l
	return l, err
}

// update tries to get the current listing without a full read. If current is false, the listing is zero.
func (c *cachedList) update(ctx context.Context) (l listing, current bool, err error) {
	leader, err := c.read(ctx, unusedTag, api.QueryOptions{})
	if err != nil {
		return listing{}, false, err
	}
	if leader.index == c.last.index {
		return c.last, true, nil
	}
	// An agent without streaming forwards this query to the leader.
	l, err = c.read(ctx, "", api.QueryOptions{WaitIndex: leader.index - 1, WaitTime: streamWait})
	if err != nil || l.index < leader.index { // a full read may work although the stream doesn't
		return listing{}, false, nil
	}
	if l.index > leader.index { // a gateway has just changed, or the stream is from before a restore of Consul
		if leader, err = c.read(ctx, unusedTag, api.QueryOptions{}); err != nil || l.index > leader.index {
			return listing{}, false, err
		}
	}
	if c.revivesKey(l) {
		return listing{}, false, nil
	}
	if current, err = c.confirmRemoved(ctx, l); !current {
		return listing{}, false, err
	}
	return l, true, nil
}

// revivesKey reports whether next has a key that the last listing lacks although its registration is older. Such a
// stream has lost a deregistration.
func (c *cachedList) revivesKey(next listing) bool {
	for key, modified := range next.modified {
		if _, known := c.last.modified[key]; !known && modified <= c.last.index {
			return true
		}
	}
	return false
}

// confirmRemoved reports whether the leader confirms that the keys which next lacks are gone, and not hidden by ACLs.
// Otherwise a token that loses a right would revoke the keys of running gateways.
func (c *cachedList) confirmRemoved(ctx context.Context, next listing) (bool, error) {
	var terms []string
	for key := range c.last.modified {
		if _, kept := next.modified[key]; kept {
			continue
		}
		if key == "" || len(terms) == maxRemoved {
			return false, nil
		}
		terms = append(terms, "Service.Meta.key == "+strconv.Quote(key))
	}
	if len(terms) == 0 {
		return true, nil
	}
	found, err := c.read(ctx, "", api.QueryOptions{Filter: strings.Join(terms, " or ")})
	return err == nil && !found.filtered && len(found.entries) == 0, err
}
