package coordinator_test

import (
	"sync"
	"testing"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// laterWithIndexOf returns a version after v that has the same index.
func laterWithIndexOf(v record.Version) record.Version {
	return record.Version{HLC: v.HLC, Writer: 1 << 60}
}

// Only a takes x, since b and c have just taken y, which has the same index. Both writes are acknowledged.
func TestAnIndexOutlastsARestartAfterACollision(t *testing.T) {
	for name, row := range map[string]struct {
		restarted []string // after they have taken y, so that they can't say that they never held x
		contended bool     // x's gateway reads the key before it takes a ballot
		want      string
	}{
		"x is written again above both": {want: "x"},
		"a ballot ends the collision":   {restarted: []string{"b"}, want: "y"},
		"also if a read finds y":        {restarted: []string{"b"}, contended: true, want: "y"},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, func(t *testing.T, c *cluster) {
				var collide sync.Once
				co := c.intercepted(2, coordinator.Options{}, func(m message) {
					if m.Op == wire.OpWrite {
						collide.Do(func() {
							c.store(t, wire.OpWrite, laterWithIndexOf(m.Record.Version), "y", "b", "c")
							for _, id := range row.restarted {
								c.restart(id)
							}
						})
					}
					if m.Op == wire.OpRead && m.node == "a" { // so that b and c answer reads
						c.deliverAfter(100*time.Millisecond, m)
					} else {
						c.deliver(m)
					}
				})
				if row.contended {
					keep := func(record.Record) *record.Record { return nil }
					if _, _, err := co.Change(t.Context(), "k", keep); err != nil {
						t.Fatal(err)
					}
				}
				if _, err := co.Replace(t.Context(), valued("k", "x"), never); err != nil {
					t.Fatal(err)
				}
				before := mustGet(t, co, "k")
				c.kill("b")
				after := mustGet(t, co, "k")
				if string(after.Value) != row.want || after.Known() != before.Known() {
					t.Errorf("k is %q at index %d, and then %q at %d, want %q at one index",
						before.Value, before.Known().Index(), after.Value, after.Known().Index(), row.want)
				}
			})
		})
	}
}

// a and b take x, but b's answer is lost. A client reads x, and then y, which has the same index. If x's gateway took
// the rejections that follow for a reason to write x above both, the client would read x again.
func TestAWriteThatWasReadBeforeItsCollisionIsNotRepeated(t *testing.T) {
	for _, restarted := range [][]string{nil, {"b"}} {
		inCluster(t, func(t *testing.T, c *cluster) {
			reader := c.coordinator(9, 0, coordinator.Options{})
			var collide sync.Once
			co := c.intercepted(2, coordinator.Options{}, func(m message) {
				if m.Op == wire.OpWrite {
					collide.Do(func() {
						c.store(t, wire.OpWrite, m.Record.Version, "x", "a", "b")
						wantValue(t, reader, "k", "x")
						c.store(t, wire.OpRepair, laterWithIndexOf(m.Record.Version), "y", c.ids...)
						wantValue(t, reader, "k", "y")
						for _, id := range restarted {
							c.restart(id)
						}
					})
				}
				c.deliver(m)
			})
			if _, err := co.Replace(t.Context(), valued("k", "x"), never); err != nil {
				t.Errorf("with %v restarted: %v", restarted, err)
			}
			wantValue(t, reader, "k", "y")
		})
	}
}
