//go:build integration && linux

package processes

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/integration/harness/consultest"
	"ringkv/integration/harness/load"
)

// This file tests the folders that stay in Consul, because Consul's agents or direct clients use them too.

// runConsul runs a command of Consul's CLI against a gateway.
func runConsul(t *testing.T, gateway string, args ...string) (string, error) {
	cmd := exec.CommandContext(t.Context(), consulProgram(t), args...)
	cmd.Env = append(os.Environ(), "CONSUL_HTTP_ADDR="+gateway)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func TestConsulsCommandsWithFoldersThatStayInConsul(t *testing.T) {
	t.Parallel()
	c := NewCluster(t, Options{Nodes: 1, Replicas: 1, Consul: consultest.StartWith(t, "disable_remote_exec = false")})
	job := []string{"exec", "-shell=false", "echo", "the job has run"}
	if out, err := runConsul(t, c.Address(t, "g1"), job...); err == nil || !strings.Contains(out, "add _rexec/ to -from-consul") {
		t.Errorf("without the flag, consul exec prints %s (%v)", out, err)
	}
	c.Stop(t, "g1")
	c.Start(t, "g1", "RINGKV_FROM_CONSUL=_rexec/,locks/")
	c.WaitWhole(t)
	for want, args := range map[string][]string{
		"the job has run": job,
		"alive":           {"members"},
		// While it holds the lock, the command asks Consul itself for the key.
		"locks/a/.lock": {"lock", "-shell=false", "locks/a", consulProgram(t), "kv", "get", "-http-addr", c.Consul.Addr, "-keys", "locks/a/"},
	} {
		if out, err := runConsul(t, c.Address(t, "g1"), args...); err != nil || !strings.Contains(out, want) {
			t.Errorf("consul %s prints %s (%v), want %q", args, out, err, want)
		}
	}
	if left, _, err := c.Consul.Client.KV().Keys("_rexec/", "", nil); err != nil || len(left) > 0 {
		t.Errorf("consul exec has left %q in Consul (%v)", left, err)
	}
}

// leavePinInConsul stores the copy of the table that a cluster of 0.13 with -consul-keys locks/ leaves in Consul.
func leavePinInConsul(t *testing.T, consul *api.Client) {
	t.Helper()
	const tableCopy = `{"version":"000d1656ef953bb2-f90eced648f2063c","table":{"format":1,"folders":{},"consul_keys":["locks/"]}}`
	if _, err := consul.KV().Put(&api.KVPair{Key: "ringkv/ringkv-node/folders", Value: []byte(tableCopy)}, nil); err != nil {
		t.Fatal(err)
	}
}

func TestLocksThatAPinHasLeftInConsulGetNoSecondHolder(t *testing.T) {
	t.Parallel()
	consul := consultest.Start(t)
	leavePinInConsul(t, consul.Client)
	holder := newSession(t, consul.Client, api.SessionBehaviorRelease)
	rival := newSession(t, consul.Client, api.SessionBehaviorRelease)
	ended, _, err := consul.Client.Session().CreateNoChecks(&api.SessionEntry{LockDelay: time.Minute}, nil)
	if err != nil {
		t.Fatal(err)
	}
	acquire := func(kv *api.KV, key, session, rejection string) {
		t.Helper()
		held, _, err := kv.Acquire(&api.KVPair{Key: key, Session: session}, nil)
		if held != (rejection == "") || !strings.Contains(fmt.Sprint(err), rejection) {
			t.Errorf("acquiring %s = %v, %v, want the rejection %q", key, held, err, rejection)
		}
	}
	enterSemaphore := func(client *api.Client, session string) error {
		semaphore, err := client.SemaphoreOpts(&api.SemaphoreOptions{Prefix: "locks/slots", Limit: 1, Session: session})
		if err != nil {
			return err
		}
		_, err = semaphore.Acquire(t.Context().Done())
		return err
	}
	acquire(consul.Client.KV(), "locks/held", holder, "")
	acquire(consul.Client.KV(), "locks/delayed", ended, "")
	if err := enterSemaphore(consul.Client, holder); err != nil {
		t.Fatal(err)
	}

	c := NewCluster(t, Options{Nodes: 1, Replicas: 1, Consul: consul})
	c.expect(t, c.Address(t, "g1"), question{"", "POST /open", 200}) // the table's copy shows that there was a cluster before
	for _, name := range []string{"n1", "g1"} {
		acquire(c.keysAt(t, name), "locks/held", rival, "add the folders to -from-consul")
		acquire(c.keysAt(t, name), "app/"+name, rival, "")
	}
	c.expect(t, c.Address(t, "g1"), question{"", "DELETE /folders/consul-keys", 200})
	load.Eventually(t, patience, "the node serves locks/", func() error {
		_, _, err := c.keysAt(t, "n1").Get("locks/free", nil)
		return err
	})
	if _, err := consul.Client.Session().Destroy(ended, nil); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"n1", "g1"} {
		acquire(c.keysAt(t, name), "locks/held", rival, "holds this lock in Consul")
		acquire(c.keysAt(t, name), "locks/delayed", rival, "lock delay")
		acquire(c.keysAt(t, name), "locks/free", rival, "")
	}
	if err := enterSemaphore(c.consulClient(t, "g1"), rival); !strings.Contains(fmt.Sprint(err), "holds this lock in Consul") {
		t.Errorf("entering a semaphore that is full in Consul: %v", err)
	}
}
