package historycmd

import (
	"bufio"
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/protocol/asof"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

const (
	passwordKey = "app/password"
	leaked      = "correct-horse-battery-staple"
)

// filesWithLeak returns the files of all nodes that have the password, plain or in base64 at any offset.
func filesWithLeak(c clitest.Cluster) (found []string) {
	c.T.Helper()
	forms := [][]byte{[]byte(leaked)}
	for offset := range 3 {
		forms = append(forms, []byte(base64.StdEncoding.EncodeToString([]byte(leaked[offset:offset+21]))))
	}
	for _, node := range c.Nodes() {
		err := filepath.WalkDir(c.NodeData(node), func(path string, d fs.DirEntry, err error) error {
			if err != nil || d.IsDir() || d.Name() == "hint-reserve.tmp" {
				return err
			}
			text, _ := os.ReadFile(path) // compaction may have removed the file
			for _, form := range forms {
				if bytes.Contains(text, form) {
					found = append(found, filepath.Join(node, d.Name()))
				}
			}
			return nil
		})
		if err != nil {
			c.T.Fatal(err)
		}
	}
	return found
}

// leak stores the password by a PUT, and beside other keys by apply and by a transaction. It returns a time after each.
func leak(c clitest.Cluster) (times []string) {
	c.T.Helper()
	note := func() {
		time.Sleep(time.Second)
		times = append(times, time.Now().UTC().Format(time.RFC3339Nano))
		time.Sleep(time.Second)
	}
	time.Sleep(asof.Skew)
	c.Expect(0, "", "put", passwordKey, leaked)
	c.Expect(0, "", "put", "app/user", "user 0")
	note()
	dir := c.T.TempDir()
	for name, value := range map[string]string{"password": leaked + "!", "user": "user 1", "binary": "\xff\x00"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(value), 0o600); err != nil {
			c.T.Fatal(err)
		}
	}
	c.Expect(0, "3 of 3", "apply", "-yes", dir, "app/")
	note()
	encode := base64.StdEncoding.EncodeToString
	c.Put("/v1/txn", "", fmt.Appendf(nil, `[{"KV":{"Verb":"set","Key":%q,"Value":%q}},{"KV":{"Verb":"set","Key":"app/user","Value":%q}}]`,
		passwordKey, encode([]byte(leaked+"?")), encode([]byte("user 2"))))
	note()
	if len(filesWithLeak(c)) < 3 {
		c.T.Fatalf("the password is only in %q", filesWithLeak(c))
	}
	return times
}

// expectErased checks that no file and no read has the password, and that the other key has kept its history.
func expectErased(c clitest.Cluster, times []string) {
	c.T.Helper()
	if files := filesWithLeak(c); len(files) > 0 {
		c.T.Errorf("the password is still in %q", files)
	}
	for i, then := range times {
		if status, body := fetch(c, "g1", "/at/"+then+"/kv/"+passwordKey); status != http.StatusGone ||
			!strings.Contains(body, "value_dropped") {
			c.T.Errorf("the password at %s: %d %s", then, status, body)
		}
		c.Expect(0, fmt.Sprint("user ", i), "get", "-at", then, "app/user")
	}
	if log := c.Expect(0, "", "log", "-p", "app/"); strings.Contains(log, leaked) || strings.Count(log, passwordKey) < len(times)+1 {
		c.T.Errorf("the log is\n%s", log)
	}
}

func TestEraseRemovesOnlyOldValues(t *testing.T) {
	for _, end := range [][]string{{"rm", passwordKey}, {"put", passwordKey, "rotated"}, {"mv", passwordKey, "vault/password"}} {
		t.Run(end[0], func(t *testing.T) {
			clitest.WithCluster(t, inprocess.Options{Nodes: 5}, func(t *testing.T, c clitest.Cluster) {
				times := leak(c)
				c.Expect(0, "", end...)
				if end[0] == "mv" { // the value lives on under its new name
					c.Expect(0, "", "rm", "vault/password")
					c.Expect(0, "", "erase", "-yes", "vault/password")
				}
				time.Sleep(time.Second)
				log := c.Expect(0, "", "log", "-json", passwordKey)
				c.Expect(1, "nothing was erased: there is no terminal", "erase", passwordKey)
				c.Expect(0, "n5: ", "erase", "-yes", passwordKey)
				expectErased(c, times)
				if after := c.Expect(0, "", "log", "-json", passwordKey); strings.Count(after, "\n") != strings.Count(log, "\n") {
					t.Errorf("the log was\n%s\nand is\n%s", log, after)
				}
				if end[0] == "put" {
					c.Expect(0, "rotated", "get", passwordKey)
				}
				if !strings.Contains(c.Log(t, "g1"), "the old values of a key are erased") {
					t.Error("the gateway hasn't logged the erasure")
				}
				c.Expect(0, "mirrors", "erase", "-yes", passwordKey)
				c.Expect(1, "no key is known", "erase", "-yes", "app/pasword")
				c.Expect(1, "", "log", "app/pasword")
			})
		})
	}
}

// The node misses the deletion, so the password is its current value when it returns.
func TestEraseNamesANodeThatIsDown(t *testing.T) {
	tier.Verify(t)
	for _, downtime := range []time.Duration{time.Second, 5 * time.Minute} { // the longer one has it evicted
		clitest.WithCluster(t, inprocess.Options{Nodes: 4}, func(t *testing.T, c clitest.Cluster) {
			times := leak(c)
			node, _, _ := strings.Cut(filesWithLeak(c)[0], "/")
			c.Kill(t, node)
			c.Expect(0, "", "rm", passwordKey)
			time.Sleep(downtime)
			c.Expect(1, node+": it is down", "erase", "-yes", passwordKey)
			c.Start(t, node)
			c.WaitWhole(t)
			time.Sleep(time.Minute)
			c.Expect(0, "", "erase", "-yes", passwordKey)
			time.Sleep(20 * time.Minute)
			expectErased(c, times)
		})
	}
}

func TestEraseWaitsForARebalance(t *testing.T) {
	clitest.WithCluster(t, inprocess.Options{Nodes: 3}, func(t *testing.T, c clitest.Cluster) {
		times := leak(c)
		c.Expect(0, "", "rm", passwordKey)
		time.Sleep(time.Hour)
		resume := c.StallBackfills()
		c.Start(t, "n4")
		c.WaitRing(t, "n1", "n2", "n3", "n4")
		c.Expect(1, "a rebalance is running", "erase", "-yes", passwordKey)
		resume()
		time.Sleep(5 * time.Minute)
		c.Expect(0, "", "erase", "-yes", passwordKey)
		expectErased(c, times)
	})
}

// The plan of a rollout has the value before any key does, and outlasts the rollout by a day.
func TestEraseReachesThePlanOfARollout(t *testing.T) {
	clitest.WithCluster(t, inprocess.Options{Static: true, Nodes: 3, Gateways: 2}, func(t *testing.T, c clitest.Cluster) {
		f := clitest.NewFleet(c)
		ended := make(chan int)
		go func() {
			status, _ := f.RollOut(t.Context(), leaked, "-hold=1m")
			ended <- status
		}()
		time.Sleep(5 * time.Second)
		c.Expect(1, "a running rollout has a value for the key", "erase", "-yes", "app/pool")
		if status := <-ended; status != 0 {
			t.Fatalf("beside an erasure, the rollout ends with status %d", status)
		}
		c.Expect(0, "", "put", "app/pool", "rotated")
		c.Expect(0, "", "put", "app/second", "rotated")
		c.Expect(0, "", "erase", "-yes", "app/pool")
		c.Expect(0, "", "erase", "-yes", "app/second")
		if files := filesWithLeak(c); len(files) > 0 {
			t.Errorf("the password is still in %q", files)
		}
		f.ExpectRollout(0, "2 of 2 keys changed", "new")
	})
}

func TestEraseInOtherConfigurations(t *testing.T) {
	for name, o := range map[string]inprocess.Options{
		"no history": {Nodes: 4, NodeArgs: []string{"-history", "0"}},
		"memory":     {NodeArgs: []string{"-store", "memory"}},
		"one node":   {Nodes: 1, Replicas: 1},
	} {
		t.Run(name, func(t *testing.T) {
			clitest.WithCluster(t, o, func(t *testing.T, c clitest.Cluster) {
				time.Sleep(asof.Skew)
				commit(c, passwordKey, leaked, "app/user", "user")
				c.Expect(0, "", "put", passwordKey, "rotated")
				if out := c.Expect(0, "", "erase", "-yes", passwordKey); !regexp.MustCompile(`[1-9] files? rewritten`).MatchString(out) {
					t.Errorf("no node has found the password:\n%s", out)
				}
				if name != "memory" && len(filesWithLeak(c)) > 0 {
					t.Errorf("the password is still in %q", filesWithLeak(c))
				}
				c.Expect(0, "rotated", "get", passwordKey)
				c.Expect(0, "user", "get", "app/user")
			})
		})
	}
}

// commit writes two keys in a transaction.
func commit(c clitest.Cluster, key, value, otherKey, otherValue string) {
	c.T.Helper()
	body, err := json.Marshal(api.TxnOps{{KV: &api.KVTxnOp{Verb: api.KVSet, Key: key, Value: []byte(value)}},
		{KV: &api.KVTxnOp{Verb: api.KVSet, Key: otherKey, Value: []byte(otherValue)}}})
	if err != nil {
		c.T.Fatal(err)
	}
	c.Put("/v1/txn", "", body)
}

// A URL or JSON would change these names, unless they are escaped.
func TestEraseTakesNamesAsTheyAre(t *testing.T) {
	clitest.WithCluster(t, inprocess.Options{Static: true}, func(t *testing.T, c clitest.Cluster) {
		time.Sleep(asof.Skew)
		c.Expect(0, "", "put", "app/a", "kept")
		for _, key := range []string{"app/a ", "app/a?b#c", "app/b/../a", "app//a", "app/a/", "app/%61", "app/<\u2028\x01\"+"} {
			commit(c, key, leaked, "app/user", "user")
			c.Expect(0, "", "put", "app/a", "rotated")
			commit(c, key, "rotated", "app/user", "user")
			c.Expect(0, "", "erase", "-yes", key)
			if files := filesWithLeak(c); len(files) > 0 {
				t.Fatalf("the old value of %q is still in %q", key, files)
			}
		}
		c.Expect(0, "kept", "log", "app/a")
		c.Expect(1, "nothing was erased", "erase", "-yes", "app/\xff")
	})
}

func TestEraseOfExpiredLockedAndBusyKeys(t *testing.T) {
	clitest.WithCluster(t, inprocess.Options{Nodes: 4}, func(t *testing.T, c clitest.Cluster) {
		time.Sleep(asof.Skew)
		c.Put("/kv/app/expired?ttl=10s", "", []byte(leaked))
		var session struct{ ID string }
		r := c.Client.Do(t.Context(), "PUT", c.Address(t, "g1"), "/v1/session/create", new("{}"))
		if err := json.Unmarshal([]byte(r.Text), &session); err != nil {
			t.Fatal(r)
		}
		c.Put("/v1/kv/app/locked?acquire="+session.ID, "", []byte(leaked))
		c.Put("/v1/kv/app/locked?acquire="+session.ID, "", []byte("rotated"))
		_, locked := fetch(c, "g1", "/v1/kv/app/locked")
		commit(c, "app/busy", leaked, "app/user", "user")
		ctx, stop := context.WithCancel(t.Context())
		var writer sync.WaitGroup
		defer writer.Wait()
		defer stop()
		writer.Go(func() {
			poll.Every(ctx, 200*time.Millisecond, nil, func(ctx context.Context) {
				c.Client.Do(ctx, "PUT", c.Address(t, "g1"), "/v1/txn",
					new(`[{"KV":{"Verb":"set","Key":"app/busy","Value":"YQ=="}},{"KV":{"Verb":"set","Key":"app/user"}}]`))
			})
		})
		time.Sleep(12 * time.Second)
		for _, key := range []string{"app/expired", "app/locked", "app/busy"} {
			c.Expect(0, "", "erase", "-yes", key)
		}
		if files := filesWithLeak(c); len(files) > 0 {
			t.Errorf("the password is still in %q", files)
		}
		if _, now := fetch(c, "g1", "/v1/kv/app/locked"); now != locked || !strings.Contains(now, session.ID) {
			t.Errorf("the locked key was %s, and is %s", locked, now)
		}
	})
}

// A node that is gone for good doesn't block an erasure, even while Consul still lists it.
func TestEraseAfterNodesHaveGone(t *testing.T) {
	clitest.WithCluster(t, inprocess.Options{Nodes: 5}, func(t *testing.T, c clitest.Cluster) {
		times := leak(c)
		c.Expect(0, "", "rm", passwordKey)
		if out, err := c.Operate(t, "n5", "leave", "-wait=false"); err != nil {
			t.Fatal(out, err)
		}
		if err := c.AwaitExit(t, "n5"); err != nil {
			t.Fatal(err)
		}
		c.Kill(t, "n4")
		time.Sleep(10 * time.Second)
		c.Expect(1, "n4: it is down", "erase", "-yes", passwordKey)
		if out, err := c.Operate(t, "n1", "remove", "-yes", "n4"); err != nil {
			t.Fatal(out, err)
		}
		c.Forget("n4")
		c.Forget("n5")
		time.Sleep(time.Minute)
		c.Expect(0, "", "erase", "-yes", passwordKey)
		expectErased(c, times)
	})
}

// That may also be an earlier write with an unknown outcome, which the erasure has to decide.
func TestEraseSaysIfAWriteTakesEffectMeanwhile(t *testing.T) {
	clitest.WithCluster(t, inprocess.Options{Static: true}, func(t *testing.T, c clitest.Cluster) {
		time.Sleep(asof.Skew)
		var writer sync.WaitGroup
		defer writer.Wait()
		writer.Go(func() {
			time.Sleep(time.Second)
			c.Client.Put(t.Context(), c.Address(t, "g1"), passwordKey, leaked)
		})
		c.Expect(0, "has got a new value during the erasure", "erase", "-yes", passwordKey)
		if _, _, errs := c.Ringkv("erase", "-yes", passwordKey); strings.Contains(errs, "new value") {
			t.Errorf("without a write, the command says:\n%s", errs)
		}
	})
}

func TestEraseBlamesNoNodeIfItsGatewayStops(t *testing.T) {
	clitest.WithCluster(t, inprocess.Options{}, func(t *testing.T, c clitest.Cluster) {
		time.Sleep(asof.Skew)
		var operator sync.WaitGroup
		defer operator.Wait()
		operator.Go(func() {
			time.Sleep(time.Second) // between two rounds
			c.Hold(t, "g1", "n1")
			time.Sleep(2 * time.Second)
			c.Signal(t, "g1")
		})
		status, out, errs := c.Ringkv("erase", "-yes", passwordKey)
		if status != 1 || !strings.Contains(errs, "shutting down") || strings.Contains(errs, "it is down") ||
			!strings.Contains(out, "n1: 0 files rewritten, incomplete") {
			t.Errorf("status %d:\n%s%s", status, out, errs)
		}
		if err := c.AwaitExit(t, "g1"); err != nil {
			t.Error(err)
		}
	})
}

// The search for the key's transactions waits for a node that hangs, and takes long for a busy key. A silent response
// would run into the timeouts of proxies and of the command.
func TestEraseRespondsWhileItReadsTheHistory(t *testing.T) {
	clitest.WithCluster(t, inprocess.Options{}, func(t *testing.T, c clitest.Cluster) {
		time.Sleep(asof.Skew)
		c.Hold(t, "g1", "n1")
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		request, err := http.NewRequestWithContext(ctx, "POST", "http://"+c.Addr+"/erase/"+passwordKey, nil)
		if err != nil {
			t.Fatal(err)
		}
		response, err := c.HTTP.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		if line, err := bufio.NewReader(response.Body).ReadString('\n'); !strings.Contains(line, `"done":false`) {
			t.Errorf("the first line is %q: %v", line, err)
		}
	})
}

// A node compacts for an erasure only once it has compared its clock with those of the others.
func TestEraseWaitsForANodeThatHasJustStarted(t *testing.T) {
	clitest.WithCluster(t, inprocess.Options{}, func(t *testing.T, c clitest.Cluster) {
		times := leak(c)
		c.Expect(0, "", "rm", passwordKey)
		c.Kill(t, "n1")
		c.Cut(t, "n1", "n2")
		c.Cut(t, "n1", "n3")
		c.Start(t, "n1")
		time.Sleep(2 * time.Second)
		var network sync.WaitGroup
		defer network.Wait()
		network.Go(func() {
			time.Sleep(3 * time.Second)
			c.Heal(t, "n1", "n2")
			c.Heal(t, "n1", "n3")
		})
		c.Expect(0, "", "erase", "-yes", passwordKey)
		expectErased(c, times)
	})
}
