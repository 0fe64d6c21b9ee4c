package httpapi

import (
	"net/http"
	"time"

	"ringkv/hashring/base/limits"
)

// This file lets the large bodies of one client wait behind each other. Small requests never come here.
//
//	wait for client_bodies ──► read the body ──► wait for client_writes ──► write to the nodes
//
// The first wait comes before the body holds memory. The second one keeps the nodes' queues short for other clients.
// It comes after the body has arrived, so that a few slow senders behind a proxy don't hold up the others there.

const (
	largeBody       = 64 << 10 // bytes from which a body is large
	clientWriteSize = 4 << 20  // bytes of one client's large bodies that are worked on at a time
	largeBodyWait   = 10 * time.Second
)

// largeBodies has the queues of all clients. The zero value lets nobody wait.
type largeBodies struct{ reading, writing *limits.ClientQueues }

// bodyGrants is what the present request of a connection has of largeBodies.
type bodyGrants struct{ reading, writing limits.Grant }

func (g *bodyGrants) release() {
	g.writing.Release()
	g.reading.Release()
}

func newLargeBodies(set *limits.Set, maxInflight int64) largeBodies {
	const (
		do      = "have that client send fewer large values at a time"
		refusal = "this client sends too many large values at once: send fewer at a time"
	)
	memory := int(maxInflight / 4 * 3)
	return largeBodies{
		reading: set.Declare("client_bodies", memory, "bytes of large bodies from one client", do+", or raise -max-inflight").
			ClientQueues(memory, largeBodyWait, refusal),
		writing: set.Declare("client_writes", clientWriteSize, "bytes of large writes of one client", do).
			ClientQueues(clientWriteSize, largeBodyWait, refusal),
	}
}

// awaitRead waits until a body of at most size bytes may be read. The result is nil if the body is small.
func (b largeBodies) awaitRead(r *http.Request, size int64) (_ *limits.Grant, err error) {
	if size < largeBody || b.reading == nil {
		return nil, nil
	}
	c := connOf(r)
	if c == nil {
		return nil, nil
	}
	if c.grants.reading == (limits.Grant{}) { // a migration reads the same body twice
		c.grants.reading, err = b.reading.Acquire(r.Context(), "", int(size))
	}
	return &c.grants.reading, err
}

// awaitWrite waits until a body of size bytes, which is in memory, may be worked on.
func (b largeBodies) awaitWrite(r *http.Request, size int) (err error) {
	if size < largeBody || b.writing == nil {
		return nil
	}
	if c := connOf(r); c != nil && c.grants.writing == (limits.Grant{}) {
		c.grants.writing, err = b.writing.Acquire(r.Context(), "", size)
	}
	return err
}
