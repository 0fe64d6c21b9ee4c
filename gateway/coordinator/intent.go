package coordinator

import (
	"context"

	"ringkv/gateway/record"
)

// An Intent says why a change needs a ballot that no read may pass. Take "if session s holds lock,
// set k", by which a leader fences its writes:
//
//	prepare 8, as an intent   the replicas of k refuse all below 8, and don't count for reads of k
//	read lock                 an ordinary read: s holds it. The write takes effect here
//	accept k at 8
//
// If the gateway freezes before the last line, the next leader's read of k meets the intent, waits a
// moment, and takes ballot 9. So the write shows in that read, or never.
type Intent struct {
	// Checks says that the change depends on other keys, which it reads with ReadOptions.UnderIntent.
	Checks bool
	// Locking says that the change may acquire the key's lock. A Replace whose read doesn't show the
	// lock is then certain to come before it.
	Locking bool
}

// ChangeWithIntent is Change under an intent, for which all nodes must speak wire.LocksVersion. If f
// fails, nothing is changed and its error is returned.
func (c *Coordinator) ChangeWithIntent(ctx context.Context, key string, intent Intent,
	f func(held record.Record) (*record.Record, error)) (before, after record.Record, err error) {
	var failed error
	before, after, err = c.change(ctx, key, &intent, func(held record.Record) (next *record.Record) {
		if next, failed = f(held); failed != nil {
			return nil // storing the record again ends the intent
		}
		return next
	})
	if failed != nil {
		err = failed
	}
	return before, after, err
}
