package inprocess_test

import (
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// Consul's client tells the holder of a lock or semaphore within a second that its session has ended, as the
// ForceInvalidate tests of consul/api demand. The nodes' rounds are a second apart, so the end of the session itself
// has to wake them, wherever it falls between two rounds.
func TestHoldersHearThatTheirSessionHasEnded(t *testing.T) {
	tier.CI(t)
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

// lockedKey has a new session acquire a key, and returns the session.
func lockedKey(t *testing.T, client *api.Client, key string, session api.SessionEntry) string {
	t.Helper()
	id, _, err := client.Session().CreateNoChecks(&session, nil)
	if err != nil {
		t.Fatal(err)
	}
	if ok, _, err := client.KV().Acquire(&api.KVPair{Key: key, Value: []byte("held"), Session: id}, nil); !ok {
		t.Fatalf("the lock of %s is refused: %v", key, err)
	}
	return id
}

// The nodes would delete such a value once they hear that the session has ended.
func TestWithoutConsulNoWriteKeepsAHolderThatDeletes(t *testing.T) {
	inprocess.Test(t, inprocess.Options{}, func(t *testing.T, c *inprocess.Cluster) {
		client, deletes := c.ConsulClient(t, c.Address(t, "g1")), api.SessionEntry{Behavior: api.SessionBehaviorDelete}
		lockedKey(t, client, "ends", deletes)
		lockedKey(t, client, "stays", api.SessionEntry{})
		session := lockedKey(t, client, "released", deletes)
		c.Cut(t, "g1", "consul")
		c.Cut(t, "n1", "consul")
		value := "new"
		for _, r := range []struct {
			program, path string
			status        int
		}{
			{"g1", "/kv/ends", 503}, {"n1", "/kv/ends", 503}, {"g1", "/v1/kv/ends", 500},
			{"g1", "/kv/stays", 200}, {"g1", "/kv/other", 200}, {"g1", "/v1/kv/released?release=" + session, 200},
		} {
			got := c.Client.Do(t.Context(), "PUT", c.Address(t, r.program), r.path, &value)
			if got.Status != r.status || (r.status != 200 && !strings.Contains(got.Text, "nothing was written")) {
				t.Errorf("PUT %s at %s = %v, want %d", r.path, r.program, got, r.status)
			}
		}
		for key, want := range map[string]string{"ends": "held", "stays": "new", "released": "new"} {
			if pair, _, err := client.KV().Get(key, nil); pair == nil || string(pair.Value) != want {
				t.Errorf("%s is %+v (%v), want %q", key, pair, err, want)
			}
		}
		if r := c.Client.Do(t.Context(), "DELETE", c.Address(t, "g1"), "/kv/ends", nil); r.Status != 200 {
			t.Errorf("DELETE = %v", r)
		}
	})
}

func TestALockDelayOutlastsWritesAndDeletions(t *testing.T) {
	tier.CI(t)
	inprocess.Test(t, inprocess.Options{}, func(t *testing.T, c *inprocess.Cluster) {
		client := c.ConsulClient(t, c.Address(t, "g1"))
		next := lockedKey(t, client, "other", api.SessionEntry{})
		if _, err := client.Session().Destroy(lockedKey(t, client, "k", api.SessionEntry{LockDelay: time.Minute}), nil); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Second) // fake time
		for _, method := range []string{"PUT", "DELETE"} {
			r := c.Client.Do(t.Context(), method, c.Address(t, "g1"), "/kv/k", nil)
			if ok, _, err := client.KV().Acquire(&api.KVPair{Key: "k", Session: next}, nil); r.Status != 200 || ok || err != nil {
				t.Fatalf("%s = %v, and the next acquisition is %v, %v", method, r, ok, err)
			}
		}
	})
}

// The nodes are cut off from Consul, so only the gateway can free the keys.
func TestADestroyedSessionHoldsNoKeys(t *testing.T) {
	tier.CI(t)
	inprocess.Test(t, inprocess.Options{}, func(t *testing.T, c *inprocess.Cluster) {
		client := c.ConsulClient(t, c.Address(t, "g1"))
		next := lockedKey(t, client, "other", api.SessionEntry{})
		for _, id := range c.Nodes() {
			c.Cut(t, id, "consul")
		}
		for _, behavior := range []string{api.SessionBehaviorRelease, api.SessionBehaviorDelete} {
			session := lockedKey(t, client, behavior, api.SessionEntry{Behavior: behavior, LockDelay: 2 * time.Second})
			if _, err := client.Session().Destroy(strings.ToUpper(session), nil); err != nil {
				t.Fatal(err)
			}
			pair, _, err := client.KV().Get(behavior, nil)
			isReleased := pair != nil && pair.Session == "" && string(pair.Value) == "held"
			if err != nil || isReleased != (behavior == api.SessionBehaviorRelease) || (!isReleased && pair != nil) {
				t.Errorf("after the destroy with %s, the key is %+v, %v", behavior, pair, err)
			}
			for _, want := range []bool{false, true} {
				if ok, _, err := client.KV().Acquire(&api.KVPair{Key: behavior, Session: next}, nil); ok != want || err != nil {
					t.Errorf("with %s, the next acquisition is %v, %v, want %v", behavior, ok, err, want)
				}
				time.Sleep(2 * time.Second) // fake time
			}
		}
	})
}

func TestADestroySucceedsWhileTheNodesHang(t *testing.T) {
	tier.CI(t)
	inprocess.Test(t, inprocess.Options{}, func(t *testing.T, c *inprocess.Cluster) {
		client := c.ConsulClient(t, c.Address(t, "g1"))
		session := lockedKey(t, client, "k", api.SessionEntry{})
		for _, id := range c.Nodes()[1:] {
			c.Hold(t, "g1", id)
		}
		began := time.Now()
		if _, err := client.Session().Destroy(session, nil); err != nil || time.Since(began) > 1200*time.Millisecond {
			t.Errorf("Destroy = %v after %v, want success after about a second", err, time.Since(began))
		}
	})
}
