package server

import (
	"fmt"
	"testing"

	"github.com/hashicorp/consul/api"
)

func TestSeenSessionsAreBounded(t *testing.T) {
	var seen seenSessions
	id := func(n int) string { return fmt.Sprintf("%036d", n) }
	for n := range 3 * maxSeenSessions {
		seen.addFromTxn(api.TxnOps{{}, {KV: &api.KVTxnOp{Session: id(n)}}})
		if n%1000 == 0 { // this session is renewed
			seen.add(id(1))
		}
	}
	if got := seen.filter([]string{id(0), id(1)}); len(got) != 1 || got[0] != id(1) {
		t.Errorf("the gateway remembers %v, want only the session that is in use", got)
	}
}
