// Package vault tests Vault's storage backend for Consul against the gateway at $GATEWAY. It builds
// only with ../build.sh, which copies the backend into physical/consul.
package vault

import (
	"fmt"
	"os"
	"testing"

	"github.com/hashicorp/consul/api"
	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/vault/sdk/physical"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/hashicorp/vault/physical/consul"
)

// newBackend returns a backend whose keys are below a prefix of this test.
func newBackend(t *testing.T) *consul.ConsulBackend {
	b, err := consul.NewConsulBackend(map[string]string{
		"address": os.Getenv("GATEWAY"), "path": "vault/" + t.Name() + "/", "lock_wait_time": "3s",
	}, hclog.NewNullLogger())
	require.NoError(t, err)
	return b.(*consul.ConsulBackend)
}

// newActive returns the backend of an active Vault server, which fences each write by its lock.
func newActive(t *testing.T, key string) (*consul.ConsulBackend, *consul.ConsulLock, <-chan struct{}) {
	b := newBackend(t)
	lock, err := b.LockWith(key, "active")
	require.NoError(t, err)
	lost, err := lock.Lock(t.Context().Done())
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, lock.Unlock()) })
	require.NoError(t, b.RegisterActiveNodeLock(lock))
	return b, lock.(*consul.ConsulLock), lost
}

func TestBackend(t *testing.T)    { physical.ExerciseBackend(t, newBackend(t)) }
func TestListPrefix(t *testing.T) { physical.ExerciseBackend_ListPrefix(t, newBackend(t)) }
func TestHABackend(t *testing.T)  { physical.ExerciseHABackend(t, newBackend(t), newBackend(t)) }

func TestCapabilities(t *testing.T) {
	require.True(t, newBackend(t).ExpandedCapabilitiesAvailable(t.Context()))
}

// Vault steps down if a fenced write gets a 409, so contention must never cause one.
func TestConcurrentFencedWrites(t *testing.T) {
	b, _, lost := newActive(t, "core/lock")
	var workers errgroup.Group
	for worker := range 128 {
		workers.Go(func() error {
			for _, key := range []string{fmt.Sprint("own/", worker), fmt.Sprint("shared/", worker%16)} {
				if err := b.Put(t.Context(), &physical.Entry{Key: key, Value: []byte("1")}); err != nil {
					return err
				}
			}
			return b.Delete(t.Context(), fmt.Sprint("own/", worker))
		})
	}
	require.NoError(t, workers.Wait())
	select {
	case <-lost:
		t.Error("the active server has lost its lock")
	default:
	}
	keys, err := b.List(t.Context(), "")
	require.NoError(t, err)
	require.Equal(t, []string{"core/", "shared/"}, keys)
}

func TestFormerLeaderCannotWrite(t *testing.T) {
	former, lock, lost := newActive(t, "core/lock")
	require.NoError(t, former.Put(t.Context(), &physical.Entry{Key: "k", Value: []byte("former")}))
	client, err := api.NewClient(&api.Config{Address: os.Getenv("GATEWAY")})
	require.NoError(t, err)
	_, session := lock.Info()
	_, err = client.Session().Destroy(session, nil)
	require.NoError(t, err)
	<-lost

	next, _, _ := newActive(t, "core/lock") // waits for the lock delay
	require.NoError(t, next.Put(t.Context(), &physical.Entry{Key: "k", Value: []byte("next")}))
	err = former.Put(t.Context(), &physical.Entry{Key: "k", Value: []byte("late")})
	require.ErrorContains(t, err, "failed session check")
	entry, err := next.Get(t.Context(), "k")
	require.NoError(t, err)
	require.Equal(t, "next", string(entry.Value))
}
