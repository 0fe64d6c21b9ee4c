package inprocess_test

import (
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/integration/inprocess"
)

// Consul's client tells the holder of a lock or semaphore within a second that its session has ended, as the
// ForceInvalidate tests of consul/api demand. The nodes' rounds are a second apart, so the end of the session itself
// has to wake them, wherever it falls between two rounds.
func TestHoldersHearThatTheirSessionHasEnded(t *testing.T) {
	const limit = 250 * time.Millisecond
	inprocess.Test(t, inprocess.Options{}, func(t *testing.T, c *inprocess.Cluster) {
		for _, id := range c.Nodes() { // a new node neither responds nor frees a lock until it has compared its clock
			if r := c.Client.Get(t.Context(), c.Address(t, id), "absent"); r.Status != 404 {
				t.Fatalf("GET at %s = %v", id, r)
			}
		}
		client := c.ConsulClient(t, c.Address(t, "g1"))
		for kind, acquire := range map[string]func(name, session string) (<-chan struct{}, error){
			"lock": func(name, session string) (<-chan struct{}, error) {
				lock, err := client.LockOpts(&api.LockOptions{Key: name, Session: session})
				if err != nil {
					return nil, err
				}
				return lock.Lock(t.Context().Done())
			},
			"semaphore": func(name, session string) (<-chan struct{}, error) {
				semaphore, err := client.SemaphoreOpts(&api.SemaphoreOptions{Prefix: name, Limit: 2, Session: session})
				if err != nil {
					return nil, err
				}
				return semaphore.Acquire(t.Context().Done())
			},
		} {
			for held := time.Duration(0); held < 2*time.Second; held += 300 * time.Millisecond {
				session, _, err := client.Session().CreateNoChecks(nil, nil)
				if err != nil {
					t.Fatal(err)
				}
				lost, err := acquire(kind+"/"+session, session)
				if err != nil {
					t.Fatal(err)
				}
				select {
				case <-lost:
					t.Fatalf("a %s is lost while its session lives", kind)
				case <-time.After(held):
				}
				if _, err := client.Session().Destroy(session, nil); err != nil {
					t.Fatal(err)
				}
				select {
				case <-lost:
				case <-time.After(limit):
					t.Errorf("a %s that was held for %v is still held %v after its session has ended", kind, held, limit)
				}
			}
		}
	})
}
