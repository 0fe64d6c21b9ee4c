package httpapi

import (
	"time"

	"ringkv/hashring/base/poll"
)

// While a handler runs, net/http reads one byte from the connection, to learn whether the client hangs
// up. It aborts that read with a deadline in the past when the handler returns. Most requests are over
// within a millisecond, so this file puts the read off, which saves them a system call.

// hangupDelay is how long a request runs before it can learn that its client has gone.
const hangupDelay = 20 * time.Millisecond

// delayHangupRead waits for hangupDelay, or until the read is aborted.
func (c *conn) delayHangupRead() (aborted bool) {
	if c.hangupTimer == nil {
		c.hangupTimer = time.NewTimer(hangupDelay)
	} else {
		c.hangupTimer.Reset(hangupDelay)
	}
	select {
	case <-c.aborted:
		c.hangupTimer.Stop()
		return true
	case <-c.hangupTimer.C:
		return false
	}
}

// SetReadDeadline also ends a delay of the read, if the deadline is the one with which net/http aborts.
func (c *conn) SetReadDeadline(t time.Time) error {
	err := c.Conn.SetReadDeadline(t)
	if !t.IsZero() && t.Unix() <= 1 {
		poll.Wake(c.aborted)
	} else if len(c.aborted) > 0 { // the read was past its delay
		select {
		case <-c.aborted:
		default:
		}
	}
	return err
}
