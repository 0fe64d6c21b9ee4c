package httpapi

import (
	"context"
	"time"

	"ringkv/hashring/base/limits"
)

// This file lets one client's lists of a large folder wait behind each other. Hundreds at once would keep the nodes
// from other work, and would each hold a page until none has room to end.
//
// A folder counts as large until a list has shown that it isn't. So a proxy whose machines all list a small folder
// loses one round trip, and then has its full rate.

const (
	largeLists = 4  // lists of one large folder that a client may have at a time
	smallLists = 64 // the same for a small folder

	largeListNames = 200 // a list is large from so many names on, or from largeListBytes
	largeListBytes = 256 << 10
)

func newListQueues(set *limits.Set) *limits.ClientQueues {
	return set.Declare("client_lists", largeLists, "lists of one large, uncached folder by one client",
		"have that client list less often or watch instead, or raise -folder-cache").
		ClientQueues(largeLists, 10*time.Second,
			"this client lists this folder too many times at once: send fewer lists at a time")
}

// ReadList calls read when it is the turn of the client of ctx to read a prefix from the nodes. read returns the
// size of the list. It must not write the response, which the client may take slowly.
func (v *Values) ReadList(ctx context.Context, prefix string, read func() (names, bytes int, _ error)) error {
	grant, err := v.lists.Acquire(ctx, prefix, 1)
	if err != nil {
		return err
	}
	defer grant.Release()
	names, bytes, err := read()
	if names >= largeListNames || bytes >= largeListBytes {
		grant.ResizeQueue(largeLists)
	} else if err == nil {
		grant.ResizeQueue(smallLists)
	}
	return err
}
