package mirrorcmd

import (
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

func TestACatchUpReadsDenseChangesFromOneExport(t *testing.T) {
	tier.SkipUnderRace(t)
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		const keys = 4000
		before, after := inprocess.Keys{}, inprocess.Keys{}
		for i := range keys {
			key := fmt.Sprintf("app/%04d", i)
			states := [][2]string{{"old", "new"}, {"old", "new"}, {"", "new"}, {"old", ""}, {"same", "same"}}[i%5]
			if states[0] != "" {
				before[key] = states[0]
			}
			after[key] = states[1]
		}
		copyOnce(r, before)
		r.Source.Store(after)
		var lookUps atomic.Int64
		r.Target.SetInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			lookUps.Add(int64(len(keysLookedUp(req))))
			gateway.ServeHTTP(w, req)
		})
		time.Sleep(30 * time.Second)
		r.Mirror(0, "up to date", "-once", "app/")
		r.ExpectEqual()
		expectRepaired(r, "app/", 0)
		if lookUps.Load() > keys/4 {
			t.Errorf("the mirror has read %d of %d keys by name", lookUps.Load(), keys)
		}
	})
}
