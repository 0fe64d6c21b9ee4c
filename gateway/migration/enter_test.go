package migration_test

import (
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/migration/internal/follower"
	"ringkv/hashring/protocol/record"
)

func TestASlowWriteDuringTheFirstStartWithTheFlagIsUnknown(t *testing.T) {
	for _, flag := range []string{"", "web/"} {
		inWorld(t, func(w *world) {
			other, writes := w.gateway(flag), map[*trap]*call{}
			for event, line := range map[string]string{
				"put app/a":      "PUT /v1/kv/app/a 1",
				"change app/b":   "PUT /v1/kv/app/b?cas=0 1",
				"change app/c":   "PUT /v1/kv/app/c?acquire=" + first,
				"put app/d":      "DELETE /v1/kv/app/d",
				"change app/e":   `PUT /v1/txn [{"KV":{"Verb":"set","Key":"app/e"}}]`,
				"transact a app": `PUT /v1/txn [{"KV":{"Verb":"set","Key":"a"}},{"KV":{"Verb":"set","Key":"app/f"}}]`,
				"put app/g":      "PUT /kv/app/g 1",
				"change app/h":   `POST /import {"key":"app/h","value":"1"}`,

				"put " + batchedKey: `POST /import {"key":"app/batched","value":"1"}`,
			} {
				slow := other.trap(event, 0)
				writes[slow] = other.startUntil(slow, line)
			}
			elsewhere := other.trap("put x", 0)
			unaffected := other.startUntil(elsewhere, "PUT /v1/kv/x 1")
			w.gateway("app/")
			for slow, write := range writes {
				slow.resume()
				if <-write.done; !strings.Contains(write.Body.String(), "outcome_unknown") {
					t.Errorf("with the flag %q, %s = %d %s", flag, write.line, write.Code, write.Body)
				}
			}
			elsewhere.resume()
			unaffected.want(http.StatusOK, "true")
		})
	}
}

func TestASlowWriteOfANodeBehindTheLastCopyIsUnknown(t *testing.T) {
	inWorld(t, func(w *world) {
		g, node := w.gateway("app/"), w.gateway("")
		g.ok(adoptApp)
		time.Sleep(time.Second)
		slow := node.trap("put app/a", 0)
		write := node.startUntil(slow, "PUT /v1/kv/app/a 1")
		g.startUntil(g.beforeStep(switchStep), releaseApp)
		time.Sleep(time.Second)
		slow.resume()
		write.wantUnknown()
	})
}

func TestAnEntryThatCouldNotBeCheckedIsWithdrawn(t *testing.T) {
	inWorld(t, func(w *world) {
		node, g := w.gateway(""), w.lazyGateway("app/")
		entering := g.trap("change "+record.FoldersKey, 0)
		g.follow()
		node.ok("PUT /v1/kv/app/a mine")
		g.trap("list app/", 0).result <- errNoQuorum
		entering.resume()
		time.Sleep(2 * time.Second)
		node.wantValue("app/a", "mine")
	})
}

func TestAGatewayThatIsKilledAtItsFirstStartHidesNoKey(t *testing.T) {
	for _, next := range []string{"a restart", "an adoption"} {
		inWorld(t, func(w *world) {
			node, killed := w.deafGateway(), w.lazyGateway("app/")
			entered := killed.trap("changed "+record.FoldersKey, 0)
			killed.startUntil(entered, "GET /v1/kv/app/a")
			node.ok("PUT /v1/kv/app/a mine")
			if next == "a restart" {
				w.gateway("app/").want("GET /v1/kv/app/a", http.StatusInternalServerError, "would hide keys")
			} else {
				w.gateway("").ok(adoptApp + "&no-copy")
			}
			w.gateway("").wantValue("app/a", "mine")
		})
	}
}

// Between the check of a folder and its entry, another gateway has withdrawn it, and a node has taken a write.
func TestAnEntryThatWasWithdrawnIsCheckedAgain(t *testing.T) {
	inWorld(t, func(w *world) {
		node, slow, other := w.gateway(""), w.lazyGateway("app/"), w.lazyGateway("app/")
		entry := slow.trap("change "+record.FoldersKey, 1)
		read := slow.startUntil(entry, "GET /v1/kv/app/a")
		w.inRingkv("of unknown outcome", "app/b")
		other.want("GET /v1/kv/app/a", http.StatusInternalServerError, "would hide keys")
		w.nodes.Remove("app/b")
		time.Sleep(time.Second)
		node.ok("PUT /v1/kv/app/a mine")
		entry.resume()
		read.want(http.StatusInternalServerError, "would hide keys")
		node.wantValue("app/a", "mine")
	})
}

func TestAWiderFlagBindsAllProgramsBeforeItsCheck(t *testing.T) {
	inWorld(t, func(w *world) {
		w.gateway("app/")
		node, wider := w.gateway(""), w.lazyGateway("*")
		wider.startUntil(wider.trap("change "+record.FoldersKey, 1), "GET /v1/kv/web/a")
		node.want("PUT /v1/kv/web/a 1", http.StatusNotImplemented)
	})
}

func TestTheCheckAfterAWriteDoesNotAllocate(t *testing.T) {
	inWorld(t, func(w *world) {
		w.pin("locks/")
		g := w.lazyGateway("")
		if view, err := g.Follower().Read(w.t.Context()); err != nil || !view.IsPinned("locks/a") {
			t.Fatalf("the table lacks the pin (%v)", err)
		}
		synctest.Wait()
		if n := testing.AllocsPerRun(100, func() {
			if g.CheckWritten(w.t.Context(), "a", false) != nil || g.Owned().WriteNothing(w.t.Context(), "a") != nil {
				t.Error("the write is refused")
			}
		}); n > 0 {
			t.Errorf("%v allocations", n)
		}
	})
}

func TestAGatewayThatHasWaitedToEnterItsFlagKnowsThePinsOfOthers(t *testing.T) {
	inWorld(t, func(w *world) {
		a, b := w.lazyGateway("app/"), w.lazyGateway("app/")
		a.follow()
		time.Sleep(follower.LeaseWait / 2)
		b.follow()
		w.pin("locks/")
		time.Sleep(10 * time.Second)
		b.want("PUT /v1/kv/locks/a mine", http.StatusNotImplemented, "-consul-keys")
		b.ok("PUT /v1/kv/web/lock?acquire="+first, "true")
	})
}

func TestAGatewayThatWaitsToEnterItsFlagServesOtherKeys(t *testing.T) {
	inWorld(t, func(w *world) {
		w.consul.readOnly = true
		g := w.lazyGateway("app/").follow()
		for range 20 {
			time.Sleep(follower.LeaseTime + 7*time.Millisecond) // a write at the very moment of a change may wait for the next try
			began := time.Now()
			if g.ok("PUT /v1/kv/web/a 1"); time.Since(began) > follower.FirstReadWait {
				w.t.Fatalf("a write took %v of fake time", time.Since(began))
			}
		}
	})
}
