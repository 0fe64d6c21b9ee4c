package plan

import (
	"context"
	"errors"
	"net/http"
	"slices"

	"ringkv/deploy/ringkv/internal/client"
	"ringkv/gateway/monitor/diagnosis"
	"ringkv/hashring/protocol/record"
)

// This file deletes the keys of a plan on full disks. A transaction stores each old value twice before it deletes it,
// and a conditional delete stores it once. Only a plain delete needs no more room than its tombstone.

const (
	// maxCopiedPlan is the most bytes of old values that a plan deletes by transactions, however full the disks are. It
	// is below the gateways' limit for that.
	maxCopiedPlan = 256 << 10
	// maxCopiedValue is the largest value that is deleted with a condition on full disks. The nodes' reserves hold
	// keyByKeyConcurrency such values.
	maxCopiedValue = 16 << 10
)

var errNoRoomForCopies = errors.New("the disks are full or nearly so, and an atomic change would store the values " +
	"again before it deletes them. Don't count on ringkv undo: a full disk keeps no history")

// lacksRoomForCopies reports whether so many disks lack room for two copies of the old values that a key may have no
// quorum without them. It reports false if the gateway doesn't tell.
func lacksRoomForCopies(ctx context.Context, gateway *client.Client, oldBytes int64) bool {
	if oldBytes <= maxCopiedPlan {
		return false
	}
	var status diagnosis.Status
	if _, err := gateway.FetchJSON(ctx, client.Request{Path: "/cluster"}, &status); err != nil {
		return false
	}
	need, placed, full, unable := 2*min(oldBytes, record.MaxReplacedBytes), 0, 0, 0
	for _, n := range status.Nodes {
		if n.Slots == 0 {
			continue
		}
		switch placed++; {
		case n.Report == nil:
			unable++
		case slices.Contains(status.FullDisks, n.ID), n.Free != nil && *n.Free < need:
			full++
		}
	}
	return full > 0 && full+unable > (min(status.Wanted, placed)-1)/2
}

// deleteWithoutCopy is writeKey for a delete on full disks. A large value is compared with the plan just before its
// delete, and not atomically with it.
func (p applyRoute) deleteWithoutCopy(ctx context.Context, s *Step) (whyNot string, err error) {
	r := client.Request{Method: http.MethodDelete, Path: client.KeyRoute(s.Key), Key: s.Key}
	if s.Replaces <= maxCopiedValue {
		r.Path, r.Header = "/kv/", http.Header{"If-Match": {`"` + s.Version.String() + `"`}}
	}
	var compare func() error
	if s.Replaces > maxCopiedValue {
		compare = func() error {
			now, err := p.ReadRecord(ctx, s.Key)
			if err != nil {
				return errors.New(err.Error()) // without its Failure, since ReadRecord has retried
			} else if now.Known() != s.Version {
				return &client.Failure{Status: http.StatusPreconditionFailed, Present: now.Known()}
			}
			return nil
		}
	}
	uncertain, err := p.Gateway.RetryWrite(ctx, r, new(any), compare)
	f, failed := errors.AsType[*client.Failure](err)
	isConflict := failed && f.Status == http.StatusPreconditionFailed
	switch {
	case isConflict && f.Present.IsZero(): // the key is deleted already
		return "", nil
	case isConflict:
		return changedBySomebody(f.Present), nil
	case err != nil && uncertain:
		return "", client.Unknown(err)
	}
	return "", err
}
