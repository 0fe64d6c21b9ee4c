package main

import (
	"fmt"
	"maps"
	"net/http"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"ringkv/integration/inprocess"
)

// This file deletes a whole subfolder in the source of a mirror.

// Nodes name the keys of a small deletion in their change feeds. A large one ends the feeds.
const smallDeletion, largeDeletion = 40, 4200

// withDoomedFolder mirrors app/, which has so many keys in app/old/, and a few others. It returns both sets.
func (r *regions) withDoomedFolder(keys int, args ...string) (s *service, all, others inprocess.Keys) {
	others = inprocess.NumberedKeys("app/other/", 3, "v")
	all = inprocess.NumberedKeys("app/old/", keys, "v")
	maps.Copy(all, others)
	r.source.store(all)
	s = r.startMirror(append(args, "app/")...)
	r.awaitEqual("app/")
	return s, all, others
}

// deleteUntilSecondStep deletes app/old/ in the source, and ends a mirror when it has stored one step of that.
func (r *regions) deleteUntilSecondStep(s *service) {
	var isCut atomic.Bool
	steps := 0
	r.target.setInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
		if req.Method == http.MethodPost && req.ContentLength > 4<<10 {
			if steps++; steps == 2 {
				r.target.cut()
				isCut.Store(true)
				panic(http.ErrAbortHandler)
			}
		}
		gateway.ServeHTTP(w, req)
	})
	r.source.send("DELETE", "/v1/kv/app/old/?recurse", "", nil)
	r.await("the second step", isCut.Load)
	s.stop()
	r.target.setInterceptor(nil)
	r.target.heal()
	if !r.target.checkpoint("app/").Partial {
		r.t.Fatal("the checkpoint doesn't say that the copy is partial")
	}
}

func TestAMirrorKeepsAllOfADeletedFolderOrNothing(t *testing.T) {
	for _, keys := range []int{smallDeletion, largeDeletion} {
		t.Run(fmt.Sprint(keys), func(t *testing.T) {
			withRegions(t, func(_ *testing.T, r *regions) {
				service, all, others := r.withDoomedFolder(keys)
				r.target.expect(0, "", "rm", "-gateway", r.source.url, "-r", "-yes", "-q", "app/old/")
				lost := fmt.Sprintf("has lost %d of the %d keys", keys, len(all))
				service.expectEnd(lost)
				r.mirror(1, lost, "app/")
				r.target.expectKeys("app/", all)
				r.mirror(0, "Keys: 3", "-once", "-max-delete", "100", "app/")
				r.target.expectKeys("app/", others)
			})
		})
	}
}

func TestAMirrorFinishesADeletionAfterARestart(t *testing.T) {
	withRegions(t, func(_ *testing.T, r *regions) {
		service, _, others := r.withDoomedFolder(largeDeletion, "-max-delete", "100")
		r.deleteUntilSecondStep(service)
		r.mirror(1, "has lost 4200 of the 4203 keys", "app/") // an operator may lower the limit to save the rest
		r.mirror(0, "Keys: 3", "-once", "-max-delete", "100", "app/")
		r.target.expectKeys("app/", others)
	})
}

// The guard has passed these deletions, and has to do so again.
func TestARestartDoesNotLeaveAPartOfAFolderToTheGuard(t *testing.T) {
	const keys = 1100
	t.Run("just below half of the keys", func(t *testing.T) {
		withRegions(t, func(_ *testing.T, r *regions) {
			r.source.store(inprocess.NumberedKeys("app/more/", keys, "v"))
			r.source.store(inprocess.NumberedKeys("app/old/", keys, "v"))
			r.source.store(inprocess.Keys{"app/one": "v"})
			service := r.startMirror("app/")
			r.awaitEqual("app/")
			r.deleteUntilSecondStep(service)
			r.mirror(0, "Keys: 1101", "-once", "app/")
		})
	})
	t.Run("young keys", func(t *testing.T) {
		withRegions(t, func(_ *testing.T, r *regions) {
			service, _, _ := r.withDoomedFolder(0)
			r.copyNumbered("other/", 30, "v")
			service.stop()
			service = r.startMirror("app/")
			r.copyNumbered("old/", keys, "v")
			r.deleteUntilSecondStep(service)
			service = r.startMirror("app/")
			r.awaitEqual("app/")
			r.source.store(inprocess.NumberedKeys("app/other/", 25, ""))
			service.expectEnd("has lost 25 of the 30 keys")
		})
	})
}

func TestAFailoverInTheMiddleOfADeletionLeadsBackToTheWholeFolder(t *testing.T) {
	withRegions(t, func(t *testing.T, r *regions) {
		service, all, _ := r.withDoomedFolder(1200, "-max-delete", "100")
		r.deleteUntilSecondStep(service)
		r.source.cut()
		status, _, errs := r.target.ringkv("promote", "app/")
		undo := regexp.MustCompile(`ringkv (undo -to .*)`).FindStringSubmatch(errs)
		if status != 1 || undo == nil {
			t.Fatalf("promote ends with %d, and says: %s", status, errs)
		}
		r.target.expect(0, "", append(strings.Fields(undo[1]), "-yes", "-q")...)
		r.target.expectKeys("app/", all)
	})
}
