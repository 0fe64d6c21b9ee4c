package oracle

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"ringkv/integration/harness/tier"
)

// An order of the visible operations must mean that there is one of all. And nearly all that is
// right should have one.
func TestWhatIsVisibleDecides(t *testing.T) {
	tier.CI(t)
	var right, found, wrong int
	for seed := range uint64(20_000) {
		rng := rand.New(rand.NewPCG(seed, 2))
		ops := randomHistory(rng, true)
		for i := range ops {
			if ops[i].Kind == Put && rng.IntN(3) == 0 {
				ops[i].Kind, ops[i].Wanted, ops[i].Absent = Cas, "a", rng.IntN(2) == 0
				ops[i].Found = rng.IntN(3) > 0 && ops[i].Outcome == OK
			}
		}
		legal := search(ops, time.Minute) == porcupine.Ok
		quick := search(visible(ops), time.Minute) == porcupine.Ok
		switch {
		case quick && !legal:
			t.Fatalf("seed %d has an order without some operations, and none with them:%s", seed,
				listing(ops))
		case quick:
			found++
		case !legal:
			wrong++
		}
		if legal {
			right++
		}
	}
	t.Logf("%d of %d that are right were found, %d are wrong", found, right, wrong)
	if found < right*9/10 || right < 1000 || wrong < 1000 {
		t.Errorf("%d of %d that are right were found, and %d are wrong: want nearly all", found,
			right, wrong)
	}
}
