package main

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"ringkv/gateway/past"
	"ringkv/integration/inprocess"
)

const (
	passwordKey = "app/password"
	leaked      = "correct-horse-battery-staple"
)

// filesWithLeak returns the files of all nodes that have the password, plain or in base64 at any offset.
func (c testCluster) filesWithLeak() (found []string) {
	c.t.Helper()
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
			c.t.Fatal(err)
		}
	}
	return found
}

// leak stores the password by a PUT, and beside other keys by apply and by a transaction. It returns a time after each.
func (c testCluster) leak() (times []string) {
	c.t.Helper()
	note := func() {
		time.Sleep(time.Second)
		times = append(times, time.Now().UTC().Format(time.RFC3339Nano))
		time.Sleep(time.Second)
	}
	time.Sleep(past.Skew)
	c.expect(0, "", "put", passwordKey, leaked)
	c.expect(0, "", "put", "app/user", "user 0")
	note()
	dir := c.t.TempDir()
	for name, value := range map[string]string{"password": leaked + "!", "user": "user 1", "binary": "\xff\x00"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(value), 0o600); err != nil {
			c.t.Fatal(err)
		}
	}
	c.expect(0, "3 of 3", "apply", "-yes", dir, "app/")
	note()
	encode := base64.StdEncoding.EncodeToString
	c.put("/v1/txn", "", fmt.Appendf(nil, `[{"KV":{"Verb":"set","Key":%q,"Value":%q}},{"KV":{"Verb":"set","Key":"app/user","Value":%q}}]`,
		passwordKey, encode([]byte(leaked+"?")), encode([]byte("user 2"))))
	note()
	if len(c.filesWithLeak()) < 3 {
		c.t.Fatalf("the password is only in %q", c.filesWithLeak())
	}
	return times
}

// expectErased checks that no file and no read has the password, and that the other key has kept its history.
func (c testCluster) expectErased(times []string) {
	c.t.Helper()
	if files := c.filesWithLeak(); len(files) > 0 {
		c.t.Errorf("the password is still in %q", files)
	}
	for i, then := range times {
		if status, body := c.fetch("g1", "/at/"+then+"/kv/"+passwordKey); status != http.StatusGone || !strings.Contains(body, "value_dropped") {
			c.t.Errorf("the password at %s: %d %s", then, status, body)
		}
		c.expect(0, fmt.Sprint("user ", i), "get", "-at", then, "app/user")
	}
	if log := c.expect(0, "", "log", "-p", "app/"); strings.Contains(log, leaked) || strings.Count(log, passwordKey) < len(times)+1 {
		c.t.Errorf("the log is\n%s", log)
	}
}

func TestEraseRemovesOnlyOldValues(t *testing.T) {
	for _, end := range [][]string{{"rm", passwordKey}, {"put", passwordKey, "rotated"}, {"mv", passwordKey, "vault/password"}} {
		t.Run(end[0], func(t *testing.T) {
			withCluster(t, inprocess.Options{Nodes: 5}, func(t *testing.T, c testCluster) {
				times := c.leak()
				c.expect(0, "", end...)
				if end[0] == "mv" { // the value lives on under its new name
					c.expect(0, "", "rm", "vault/password")
					c.expect(0, "", "erase", "-yes", "vault/password")
				}
				time.Sleep(time.Second)
				log := c.expect(0, "", "log", "-json", passwordKey)
				c.expect(1, "nothing was erased: there is no terminal", "erase", passwordKey)
				c.expect(0, "n5: ", "erase", "-yes", passwordKey)
				c.expectErased(times)
				if after := c.expect(0, "", "log", "-json", passwordKey); strings.Count(after, "\n") != strings.Count(log, "\n") {
					t.Errorf("the log was\n%s\nand is\n%s", log, after)
				}
				if end[0] == "put" {
					c.expect(0, "rotated", "get", passwordKey)
				}
				if !strings.Contains(c.Log(t, "g1"), "the old values of a key are erased") {
					t.Error("the gateway hasn't logged the erasure")
				}
				c.expect(0, "mirrors", "erase", "-yes", passwordKey)
				c.expect(0, "check the spelling", "erase", "-yes", "app/pasword")
				c.expect(1, "", "log", "app/pasword")
			})
		})
	}
}

// The node misses the deletion, so the password is its current value when it returns.
func TestEraseNamesANodeThatIsDown(t *testing.T) {
	for _, downtime := range []time.Duration{time.Second, 5 * time.Minute} { // the longer one has it evicted
		withCluster(t, inprocess.Options{Nodes: 4}, func(t *testing.T, c testCluster) {
			times := c.leak()
			node, _, _ := strings.Cut(c.filesWithLeak()[0], "/")
			c.Kill(t, node)
			c.expect(0, "", "rm", passwordKey)
			time.Sleep(downtime)
			c.expect(1, node+": it is down", "erase", "-yes", passwordKey)
			c.Start(t, node)
			c.WaitWhole(t)
			time.Sleep(time.Minute)
			c.expect(0, "", "erase", "-yes", passwordKey)
			time.Sleep(20 * time.Minute)
			c.expectErased(times)
		})
	}
}

func TestEraseWaitsForARebalance(t *testing.T) {
	withCluster(t, inprocess.Options{Nodes: 3}, func(t *testing.T, c testCluster) {
		times := c.leak()
		c.expect(0, "", "rm", passwordKey)
		time.Sleep(time.Hour)
		resume := c.StallBackfills()
		c.Start(t, "n4")
		c.WaitRing(t, "n1", "n2", "n3", "n4")
		c.expect(1, "a rebalance is running", "erase", "-yes", passwordKey)
		resume()
		time.Sleep(5 * time.Minute)
		c.expect(0, "", "erase", "-yes", passwordKey)
		c.expectErased(times)
	})
}

// The plan of a rollout has the value before any key does, and outlasts the rollout by a day.
func TestEraseReachesThePlanOfARollout(t *testing.T) {
	withCluster(t, inprocess.Options{Static: true, Nodes: 3, Gateways: 2}, func(t *testing.T, c testCluster) {
		f := newFleet(c)
		ended := make(chan int)
		go func() {
			status, _ := f.rollOut(t.Context(), leaked, "-hold=1m")
			ended <- status
		}()
		time.Sleep(5 * time.Second)
		c.expect(1, "a running rollout has a value for the key", "erase", "-yes", "app/pool")
		if status := <-ended; status != 0 {
			t.Fatalf("beside an erasure, the rollout ends with status %d", status)
		}
		c.expect(0, "", "put", "app/pool", "rotated")
		c.expect(0, "", "put", "app/second", "rotated")
		c.expect(0, "", "erase", "-yes", "app/pool")
		c.expect(0, "", "erase", "-yes", "app/second")
		if files := c.filesWithLeak(); len(files) > 0 {
			t.Errorf("the password is still in %q", files)
		}
		f.expectRollout(0, "2 of 2 keys changed", "new")
	})
}
