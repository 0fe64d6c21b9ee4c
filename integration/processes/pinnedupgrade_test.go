//go:build integration && linux

package processes

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/consul/api"

	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

// Upgrades of a cluster whose gateways of 0.13 have -consul-keys.

const (
	sharedFolder = "shared/"
	pinSetting   = "RINGKV_CONSUL_KEYS=" + sharedFolder
	// folderSetting takes the place of pinSetting.
	folderSetting = "RINGKV_FROM_CONSUL=" + sharedFolder
)

// locksOfBothStores is heldLocks with one more lock in sharedFolder, which only gateways serve.
type locksOfBothStores struct {
	*heldLocks
	inConsul api.KVPair
	// flagsDiffer is set while only some gateways have -consul-keys. It changes only between two loads.
	flagsDiffer bool
}

func (c *Cluster) holdLocksOfBothStores(t *testing.T) *locksOfBothStores {
	t.Helper()
	l := &locksOfBothStores{heldLocks: c.holdLocks(t)}
	l.inConsul = api.KVPair{Key: sharedFolder + "leader", Value: []byte("the holder's"), Session: c.lastingSession(t), LockIndex: 1}
	awaitLock(t, c.keysAt(t, "g1"), l.inConsul)
	l.expectInConsul(t, c)
	return l
}

func (l *locksOfBothStores) use(kv *api.KV) error {
	if err := l.checkLock(kv, l.inConsul); err != nil {
		isExpected := l.flagsDiffer && strings.Contains(err.Error(), "by the -consul-keys of another gateway")
		if !isExpected {
			return err
		}
	}
	return l.heldLocks.use(kv)
}

// expectInConsul checks the lock as a direct client of Consul.
func (l *locksOfBothStores) expectInConsul(t *testing.T, c *Cluster) {
	t.Helper()
	if err := l.checkLock(c.Consul.Client.KV(), l.inConsul); err != nil {
		t.Errorf("at Consul: %v", err)
	}
}

// editEnv changes the environment with which a program is started next.
func (c *Cluster) editEnv(name string, edit func(env []string) []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	command := c.programs[name]
	command.Env = edit(slices.Clone(command.Env))
	c.programs[name] = command
}

func withFolder(env []string) []string { return append(env, folderSetting) }

func withoutPin(env []string) []string {
	return slices.DeleteFunc(env, func(setting string) bool { return setting == pinSetting })
}

// addFolderFlag is the first half of the changelog's step for -consul-keys.
func (c *Cluster) addFolderFlag(t *testing.T, old string) {
	for _, name := range c.Gateways() {
		c.editEnv(name, withFolder)
	}
	c.replaceGateways(t, old)
}

// removePinFlag is the second half. Until the last gateway with the flag has stopped, the others reject the folder's keys.
// It returns once they all serve them, which shows that the pin has ended.
func (l *locksOfBothStores) removePinFlag(t *testing.T, c *Cluster, old string) {
	for _, name := range c.Gateways() {
		c.editEnv(name, withoutPin)
	}
	l.flagsDiffer = true
	c.replaceGateways(t, old)
	l.flagsDiffer = false
	for _, name := range c.Gateways() {
		kv := c.keysAt(t, name)
		load.Eventually(t, patience, name+" serves "+sharedFolder, func() error { return l.checkLock(kv, l.inConsul) })
	}
}

// Without the changelog's step, today's programs name it. They serve neither ringkv's outdated value of a pinned key, nor
// its lock to a second session.
func TestAnUpgradeWithAPinLeft(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	const step = "add the folders to -from-consul"
	c := NewCluster(t, Options{Programs: buildReleased(t), GatewayEnv: []string{pinSetting}})
	locks := c.holdLocksOfBothStores(t)
	key := locks.inConsul.Key
	c.awaitOK(t, "PUT", "g1", "/kv/"+key, "outdated")
	expectRejected := func(names ...string) {
		t.Helper()
		lockInTxn := fmt.Sprintf(`[{"KV":{"Verb":"lock","Key":%q,"Session":%q}}]`, key, locks.rival)
		for _, name := range names {
			for _, request := range [][3]string{
				{"GET", "/v1/kv/" + key}, {"GET", "/v1/kv/" + sharedFolder + "?recurse"}, {"GET", "/kv/" + key},
				{"PUT", "/v1/kv/" + key + "?acquire=" + locks.rival}, {"PUT", "/v1/txn", lockInTxn},
			} {
				r := c.client.Do(t.Context(), request[0], c.Address(t, name), request[1], &request[2])
				if r.Status != http.StatusNotImplemented || !strings.Contains(r.Text, step) {
					t.Errorf("%s responds to %s with %v, want 501 and the step", name, request, r)
				}
			}
			if err := locks.check(c.keysAt(t, name)); err != nil {
				t.Errorf("the other keys at %s: %v", name, err)
			}
		}
		locks.expectInConsul(t, c)
	}

	for _, id := range c.Nodes() {
		c.replace(t, id, program(""))
		c.WaitWhole(t)
	}
	expectRejected(c.Nodes()...)
	if err := locks.use(c.keysAt(t, "g1")); err != nil {
		t.Errorf("at the old gateway: %v", err)
	}

	c.replace(t, "g1", program(""))
	status, log := c.AwaitExit(t, "g1"), c.process(t, "g1").Tail(1<<10)
	if status == 0 || !strings.Contains(log, step) {
		t.Errorf("with the old flag, the gateway ends with status %d: %s", status, log)
	}

	// After this, no running program has ever seen a gateway with the flag.
	c.Kill(t, c.Nodes()...)
	c.editEnv("g1", withoutPin)
	all := append(c.Nodes(), "g1")
	for _, name := range all {
		c.Start(t, name)
	}
	c.WaitWhole(t)
	expectRejected(all...)
}
