package coordinator

import (
	"errors"
	"fmt"
	"net"
	"testing"

	"ringkv/hashring/protocol/wire"
)

func TestAFailedDialIsReportedWithoutItsWrappers(t *testing.T) {
	addr := &net.TCPAddr{IP: net.IPv4(10, 0, 0, 3), Port: 5000}
	for op, want := range map[string]string{
		"dial": "is unreachable (dial tcp 10.0.0.3:5000: refused)",
		"read": "not sent: connect to node n3: read tcp 10.0.0.3:5000: refused",
	} {
		cause := &net.OpError{Op: op, Net: "tcp", Addr: addr, Err: errors.New("refused")}
		var errs replicaErrors
		errs.addReply(wire.Reply{Node: "n3", Err: fmt.Errorf("%w: connect to node n3: %w", wire.ErrNotSent, cause)})
		if len(errs) != 1 || errs[0] != (replicaError{"n3", want, nodeDown}) {
			t.Errorf("a failed %s is recorded as %+v, want that n3 is down and %q", op, errs, want)
		}
	}
}
