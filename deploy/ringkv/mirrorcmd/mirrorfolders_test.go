package mirrorcmd

import (
	"fmt"
	"maps"
	"net/http"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/integration/inprocess"
)

// This file deletes a whole subfolder in the source of a mirror.

// withDoomedFolder mirrors app/, which has so many keys in app/old/, and a few others. It returns both sets.
func withDoomedFolder(r *clitest.Regions, keys int, args ...string) (s *clitest.Service, all, others inprocess.Keys) {
	others = inprocess.NumberedKeys("app/other/", 3, "v")
	all = inprocess.NumberedKeys("app/old/", keys, "v")
	maps.Copy(all, others)
	r.Source.Store(all)
	s = r.StartMirror(append(args, "app/")...)
	r.AwaitEqual("app/")
	return s, all, others
}

// deleteUntilSecondStep deletes app/old/ in the source, and ends a mirror when it has stored one step of that.
func deleteUntilSecondStep(r *clitest.Regions, s *clitest.Service) {
	var isCut atomic.Bool
	steps := 0
	r.Target.SetInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
		if req.Method == http.MethodPost && req.ContentLength > 4<<10 {
			if steps++; steps == 2 {
				r.Target.CutLink()
				isCut.Store(true)
				panic(http.ErrAbortHandler)
			}
		}
		gateway.ServeHTTP(w, req)
	})
	r.Source.Send("DELETE", "/v1/kv/app/old/?recurse", "", nil)
	r.Await("the second step", isCut.Load)
	s.Stop()
	r.Target.SetInterceptor(nil)
	r.Target.HealLink()
	if !r.Target.Checkpoint("app/").Partial {
		r.T.Fatal("the checkpoint doesn't say that the copy is partial")
	}
}

func TestAMirrorKeepsAllOfADeletedFolderOrNothing(t *testing.T) {
	for _, keys := range []int{clitest.SmallDeletion, clitest.LargeDeletion} {
		t.Run(fmt.Sprint(keys), func(t *testing.T) {
			clitest.WithRegions(t, func(_ *testing.T, r *clitest.Regions) {
				service, all, others := withDoomedFolder(r, keys)
				r.Target.Expect(0, "", "rm", "-gateway", r.Source.URL, "-r", "-yes", "-q", "app/old/")
				lost := fmt.Sprintf("has lost %d of the %d keys", keys, len(all))
				service.ExpectEnd(lost)
				r.Mirror(1, lost, "app/")
				r.Target.ExpectKeys("app/", all)
				r.Mirror(0, "Keys: 3", "-once", "-max-delete", "100", "app/")
				r.Target.ExpectKeys("app/", others)
			})
		})
	}
}

func TestAMirrorFinishesADeletionAfterARestart(t *testing.T) {
	clitest.WithRegions(t, func(_ *testing.T, r *clitest.Regions) {
		service, _, others := withDoomedFolder(r, clitest.LargeDeletion, "-max-delete", "100")
		deleteUntilSecondStep(r, service)
		r.Mirror(1, "has lost 4200 of the 4203 keys", "app/") // an operator may lower the limit to save the rest
		r.Mirror(0, "Keys: 3", "-once", "-max-delete", "100", "app/")
		r.Target.ExpectKeys("app/", others)
	})
}

// The guard has passed these deletions, and has to do so again.
func TestARestartDoesNotLeaveAPartOfAFolderToTheGuard(t *testing.T) {
	const keys = 1100
	t.Run("just below half of the keys", func(t *testing.T) {
		clitest.WithRegions(t, func(_ *testing.T, r *clitest.Regions) {
			r.Source.Store(inprocess.NumberedKeys("app/more/", keys, "v"))
			r.Source.Store(inprocess.NumberedKeys("app/old/", keys, "v"))
			r.Source.Store(inprocess.Keys{"app/one": "v"})
			service := r.StartMirror("app/")
			r.AwaitEqual("app/")
			deleteUntilSecondStep(r, service)
			r.Mirror(0, "Keys: 1101", "-once", "app/")
		})
	})
	t.Run("young keys", func(t *testing.T) {
		clitest.WithRegions(t, func(_ *testing.T, r *clitest.Regions) {
			service, _, _ := withDoomedFolder(r, 0)
			copyNumbered(r, "other/", 30, "v")
			service.Stop()
			service = r.StartMirror("app/")
			copyNumbered(r, "old/", keys, "v")
			deleteUntilSecondStep(r, service)
			service = r.StartMirror("app/")
			r.AwaitEqual("app/")
			r.Source.Store(inprocess.NumberedKeys("app/other/", 25, ""))
			service.ExpectEnd("has lost 25 of the 30 keys")
		})
	})
}

func TestAFailoverInTheMiddleOfADeletionLeadsBackToTheWholeFolder(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		service, all, _ := withDoomedFolder(r, 1200, "-max-delete", "100")
		deleteUntilSecondStep(r, service)
		r.Source.CutLink()
		status, _, errs := r.Target.Ringkv("promote", "app/")
		undo := regexp.MustCompile(`ringkv (undo -to .*)`).FindStringSubmatch(errs)
		if status != 1 || undo == nil {
			t.Fatalf("promote ends with %d, and says: %s", status, errs)
		}
		r.Target.Expect(0, "", append(strings.Fields(undo[1]), "-yes", "-q")...)
		r.Target.ExpectKeys("app/", all)
	})
}
