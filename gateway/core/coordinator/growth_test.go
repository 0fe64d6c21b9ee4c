package coordinator_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

func TestWhichStopsRefuseANewKey(t *testing.T) {
	memory, disk := &wire.Stop{Folder: "jobs/"}, &wire.Stop{Folder: "jobs/", Disk: true}
	for name, tc := range map[string]struct {
		stops   map[string]*wire.Stop
		refused bool
	}{
		"the memory of one node": {map[string]*wire.Stop{"c": memory}, true},
		"the disk of one node":   {map[string]*wire.Stop{"c": disk}, false},
		"the disks of two nodes": {map[string]*wire.Stop{"b": disk, "c": disk}, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 1, 3, "a", "b", "c")
				co := c.intercepted(1, coordinator.Options{}, func(m message) {
					stop := tc.stops[m.node]
					if m.Op == wire.OpRead && !tc.refused {
						t.Errorf("a write waits for a read of %s, whose stop can't refuse it", m.node)
					}
					if m.Op == wire.OpWrite && stop == nil {
						c.deliverAfter(10*time.Millisecond, m) // so that the coordinator sees the stop
						return
					}
					replies, to := make(chan wire.Reply, 1), m.replies
					m.replies = replies
					go func() {
						c.deliver(m)
						reply := <-replies
						reply.Response.Stop = stop
						to <- reply
					}()
				})
				put := func(key string) error {
					_, err := co.Put(t.Context(), record.Record{Key: key, Value: []byte("v")})
					time.Sleep(time.Second)
					return err
				}
				for range 2 { // the first write brings the news
					if err := put("jobs/old"); err != nil {
						t.Fatal(err)
					}
				}
				if err := put("jobs/new"); errors.Is(err, coordinator.ErrFolderStopped) != tc.refused {
					t.Errorf("Put of a new key = %v, want a refusal: %v", err, tc.refused)
				}
				if _, stored := c.nodes["a"].store.Head("jobs/new"); stored == tc.refused {
					t.Errorf("a has the new key: %v", stored)
				}
			})
		})
	}
}
