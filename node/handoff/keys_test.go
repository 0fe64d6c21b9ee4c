package handoff

import (
	"strconv"
	"testing"

	"ringkv/hashring/base/limits/limitstest"
	"ringkv/hashring/placement"
	"ringkv/node/replica"
	"ringkv/node/store/jsonstore"
)

// A slot may stand still for long. Requests for ever more keys must not fill the memory meanwhile.
func TestWhatWasPulledIsRememberedInBounds(t *testing.T) {
	h := &Handoff{slots: map[int]*progress{}}
	set := &placement.ReplicaSet{Epoch: 1}
	for i := range maxKeys + 10 {
		key := strconv.Itoa(i)
		h.got(1, set, key)
		if !h.Has(1, set, key) {
			t.Fatalf("key %d isn't ready once it was pulled", i)
		}
		if n := len(h.slots[1].keys); n > maxKeys {
			t.Fatalf("%d keys are remembered, want %d at most", n, maxKeys)
		}
	}
}

// Requests that wait for keys are bounded for each slot, and for all slots together.
func TestWaitingRequestsAreBounded(t *testing.T) {
	for name, tt := range map[string]struct{ slots, most int }{
		"one slot": {1, maxWaits}, "all slots": {2 * maxWaiting / maxWaits, maxWaiting},
	} {
		t.Run(name, func(t *testing.T) {
			r, err := replica.New(jsonstore.InMemory(jsonstore.Options{Manual: true}),
				replica.Options{ID: "a", Disk: "disk-a", Limits: limitstest.Expect(t, "handoff_requests")})
			if err != nil {
				t.Fatal(err)
			}
			h := New(r)
			for i := range tt.most {
				if !h.wait(i % tt.slots) {
					t.Fatalf("request %d is refused, want room for %d", i+1, tt.most)
				}
			}
			if got := r.Options().Limits.Recent(); len(got) != 0 {
				t.Errorf("limits are reported before a request was refused: %v", got)
			}
			if h.wait(0) {
				t.Errorf("more than %d requests may wait", tt.most)
			}
		})
	}
}
