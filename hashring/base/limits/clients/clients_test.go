package clients

import (
	"fmt"
	"strings"
	"testing"
)

func TestAConnectionCountsForTheClientOfItsLatestRequest(t *testing.T) {
	var table Table
	first, second, elsewhere := table.Connect("10.0.0.1"), table.Connect("10.0.0.1"), table.Connect("10.0.0.2")
	vault := first.Identify("vault", "secret-1")
	if second.Identify("vault", "secret-1") != vault || vault.Connections() != 2 {
		t.Errorf("two connections of one client count as %d", vault.Connections())
	}
	if elsewhere.Identify("vault", "secret-1") == vault || second.Identify("curl", "secret-1") == vault ||
		second.Identify("vault", "secret-2") == vault {
		t.Error("another address, user agent or token is the same client")
	}
	if vault.Connections() != 1 || len(table.All()) != 3 {
		t.Errorf("%d connections of the first client and %d clients, want 1 and 3", vault.Connections(), len(table.All()))
	}
	if text := fmt.Sprintf("%+v %#[1]v", vault); strings.Contains(text, "secret") {
		t.Errorf("a client prints as %s", text)
	}
	for _, s := range []*Sender{first, first, second, elsewhere} {
		s.Close()
		s.Identify("late", "") // the request of a connection that was evicted meanwhile
	}
	if left := table.All(); len(left) != 0 {
		t.Errorf("%d clients are left without a connection", len(left))
	}
}

func TestTheSameClientAgainAllocatesNothing(t *testing.T) {
	s := new(Table).Connect("10.0.0.1")
	s.Identify("vault", "secret")
	if n := testing.AllocsPerRun(10, func() { s.Identify("vault", "secret") }); n != 0 {
		t.Errorf("%v allocations", n)
	}
}
