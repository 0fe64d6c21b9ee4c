//go:build integration && linux

package processes

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

const day = 24 * time.Hour

// withClock copies a program into a new directory, and returns that. The copy's wall clock is off by
// whole seconds: time.Now adds the seconds from 1885 to 1970 to the system's time, and on amd64 that
// number stands in the executable once, in 32 bits.
func withClock(t *testing.T, path string, offset time.Duration) string {
	t.Helper()
	if runtime.GOARCH != "amd64" {
		tier.Need(t, errors.New("a program's clock can only be set on amd64"))
	}
	const from1885 = 2682288000
	encode := func(n int64) []byte { return binary.LittleEndian.AppendUint32(nil, uint32(n)) }
	code := read(t, path)
	if n := bytes.Count(code, encode(from1885)); n != 1 {
		tier.Need(t, fmt.Errorf("%s has the constant of time.Now %d times, not once: adapt withClock to %s",
			path, n, runtime.Version()))
	}
	copy(code[bytes.Index(code, encode(from1885)):], encode(from1885+int64(offset/time.Second)))
	// cp writes the executable. If this process did, a child that another test starts meanwhile would
	// inherit the open file, and starting the copy would fail with "text file busy".
	draft, dir := filepath.Join(t.TempDir(), filepath.Base(path)), t.TempDir()
	if err := os.WriteFile(draft, code, 0o700); err != nil {
		t.Fatal(err)
	}
	command(t, "cp", draft, dir)
	return dir
}

// setClock restarts a node or gateway with a clock that is off, or right again if offset is 0.
func (c *Cluster) setClock(t *testing.T, name string, offset time.Duration) {
	t.Helper()
	programs := c.options.Programs
	if offset != 0 {
		programs = withClock(t, filepath.Join(programs, filepath.Base(c.process(t, name).Path)), offset)
	}
	c.replace(t, name, programs)
	c.WaitWhole(t)
}

// No restart and no single wrong clock dates a write in the future, hides it from a backup, or ends a
// ttl early.
func TestWrongClocks(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	c := NewCluster(t, Options{Gateways: 3})
	c.end = syscall.SIGKILL
	t.Run("a gateway two seconds ahead", c.casWithOldIndex)
	t.Run("a lock after restarts", c.lockAfterRestarts)
	t.Run("a gateway a minute behind", c.ttlThroughSlowGateway)
	t.Run("a node a day ahead", c.commitBesideFastNode)
}

// lockAfterRestarts takes locks at nodes that have just restarted, and so reject ballots up to a
// ceiling that lies ahead of their clock.
func (c *Cluster) lockAfterRestarts(t *testing.T) {
	client, written := c.consulClient(t, "g1"), load.KeySet{}
	session := newSession(t, client, api.SessionBehaviorRelease)
	acquire(t, client, &api.KVPair{Key: "locks/first", Session: session})
	for _, id := range []string{"n1", "n2"} {
		c.restart(t, id)
		c.WaitWhole(t)
		for i := range 10 {
			lock := fmt.Sprint("locks/", id, "/", i)
			acquire(t, client, &api.KVPair{Key: lock, Session: session})
			c.awaitOK(t, "GET", "g1", "/v1/kv/"+lock, "")
			for _, gateway := range []string{"g1", "g2"} {
				key := fmt.Sprint("fresh/", id, "/", i, "/", gateway)
				written[key] = "value"
				c.store(t, gateway, load.KeySet{key: "value"})
				c.expectNotAhead(t, key, 0)
			}
		}
	}
	c.expectInBackup(t, "g2", "fresh/", written)
}

// casWithOldIndex has two gateways write a key in turn, whose version a third one has dated ahead.
func (c *Cluster) casWithOldIndex(t *testing.T) {
	c.setClock(t, "g3", 2*time.Second)
	kv, written := c.consulClient(t, "g1").KV(), load.KeySet{}
	for key := range load.NumberedKeys("cas/", 20, "") {
		c.store(t, "g3", load.KeySet{key: "ahead"})
		c.awaitOK(t, "GET", "g1", "/kv/"+key, "")
		c.awaitOK(t, "GET", "g2", "/kv/"+key, "")
		c.store(t, "g1", load.KeySet{key: "first"})
		var first []api.KVPair
		if err := json.Unmarshal([]byte(c.awaitOK(t, "GET", "g1", "/v1/kv/"+key, "").Text), &first); err != nil {
			t.Fatal(err)
		}
		c.store(t, "g2", load.KeySet{key: "second"})
		written[key] = "second"

		index := first[0].ModifyIndex
		if stored, _, _ := kv.CAS(&api.KVPair{Key: key, Value: []byte("stale"), ModifyIndex: index}, nil); stored {
			t.Fatalf("?cas=%d of %s has replaced a later value", index, key)
		}
		c.awaitOK(t, "GET", "g1", fmt.Sprintf("/v1/kv/%s?index=%d&wait=10m", key, index), "")
	}
	c.expectInBackup(t, "g2", "cas/", written)
}

func (c *Cluster) ttlThroughSlowGateway(t *testing.T) {
	c.setClock(t, "g3", -time.Minute)
	const ttl = 30 * time.Second
	before := time.Now()
	c.awaitOK(t, "PUT", "g3", fmt.Sprint("/kv/ttl/short?ttl=", ttl), "value")
	after := time.Now()
	var line struct{ Expires int64 }
	export := c.awaitOK(t, "GET", "g1", "/export?prefix=ttl/short", "").Text
	if err := json.NewDecoder(strings.NewReader(export)).Decode(&line); err != nil {
		t.Fatalf("%v: %s", err, export)
	}
	// Expiry is rounded up to a second, and the gateway knows the nodes' time only to within a round trip.
	expires := time.Unix(line.Expires, 0)
	if expires.Before(before.Add(ttl-time.Second)) || expires.After(after.Add(ttl+2*time.Second)) {
		t.Errorf("a key that was put at %v expires at %v, want %v later: %s", before, expires, ttl, export)
	}
	c.expectClockNamed(t, "g3", "gateway \\S*"+port(t, c.Address(t, "g3")), -time.Minute)
}

func (c *Cluster) commitBesideFastNode(t *testing.T) {
	lasting, written := load.NumberedKeys("lasting/", 20, "value"), load.KeySet{}
	for key, value := range lasting {
		c.awaitOK(t, "PUT", "g1", "/kv/"+key+"?ttl=1h", value)
	}
	c.setClock(t, "n3", day)
	client := c.consulClient(t, "g1")
	for i := range 20 {
		keys := load.NumberedKeys(fmt.Sprint("txn/", i, "/"), 2, "committed")
		commit(t, client, keys)
		maps.Copy(written, keys)
	}
	written["txn/at-the-node"] = "put"
	c.store(t, "n3", load.KeySet{"txn/at-the-node": "put"})
	c.expectClockNamed(t, "n3", "node n3", day)
	c.expectInBackup(t, "g2", "txn/", written)
	c.expectKeys(t, "n3", "lasting/", lasting)

	c.setClock(t, "n3", 0)
	written["txn/0/0"] = "overwritten"
	c.store(t, "g1", load.KeySet{"txn/0/0": "overwritten"})
	for key := range written {
		c.expectNotAhead(t, key, record.DefaultMaxSkew)
	}
	c.expectInBackup(t, "g2", "txn/", written)
	c.expectKeys(t, "g1", "lasting/", lasting)
}

// expectClockNamed waits until a program's metric, and the status at g1, show by how much its clock is
// off. pattern matches its name in the status.
func (c *Cluster) expectClockNamed(t *testing.T, name, pattern string, offset time.Duration) {
	t.Helper()
	near := func(d time.Duration) bool { return (d - offset).Abs() <= time.Second }
	metric := regexp.MustCompile(`(?m)^ringkv_clock_offset_seconds (\S+)$`)
	sentence := regexp.MustCompile(`(?i)the clock of ` + pattern + ` is (\S+) (ahead of|behind) the others`)
	load.Eventually(t, patience, "the clock of "+name+" is reported", func() error {
		m := metric.FindStringSubmatch(c.awaitOK(t, "GET", name, "/metrics", "").Text)
		if m == nil {
			t.Fatalf("%s has no metric %s", name, metric)
		}
		if seconds, _ := strconv.ParseFloat(m[1], 64); !near(time.Duration(math.Round(seconds)) * time.Second) {
			return fmt.Errorf("its metric is %s", m[0])
		}
		status := c.awaitStatusText(t, "g1")
		if m = sentence.FindStringSubmatch(status); m != nil {
			said, _ := time.ParseDuration(m[1])
			if m[2] == "behind" {
				said = -said
			}
			if near(said) {
				return nil
			}
		}
		return fmt.Errorf("the status says: %s", status)
	})
}

// lead returns how far the version of a key is ahead of this machine's clock.
func (c *Cluster) lead(t *testing.T, key string) time.Duration {
	t.Helper()
	version, err := record.ParseVersion(c.awaitOK(t, "GET", "g2", "/kv/"+key, "").Version)
	if err != nil {
		t.Fatal(err)
	}
	return time.Until(version.Time())
}

func (c *Cluster) expectNotAhead(t *testing.T, key string, allowed time.Duration) {
	t.Helper()
	if lead := c.lead(t, key); lead > allowed {
		t.Errorf("%s is dated %v ahead", key, lead)
	}
}

// backUp makes a backup, and returns its folder and its keys below a prefix.
func (c *Cluster) backUp(t *testing.T, gateway, prefix string) (dir string, keys load.KeySet) {
	t.Helper()
	load.Eventually(t, patience, "a backup succeeds", func() error {
		dir = t.TempDir()
		_, err := c.ringkv(t, gateway, "backup", dir)
		return err
	})
	unzipped, err := gzip.NewReader(bytes.NewReader(read(t, files(t, dir, "*.gz")[0])))
	if err != nil {
		t.Fatal(err)
	}
	text, err := io.ReadAll(unzipped)
	if err != nil {
		t.Fatal(err)
	}
	return dir, lastValues(t, string(text), prefix)
}

// expectInBackup checks that a new backup, and the log, have exactly these keys below a prefix. It
// returns the backup's folder.
func (c *Cluster) expectInBackup(t *testing.T, gateway, prefix string, want load.KeySet) (dir string) {
	t.Helper()
	dir, got := c.backUp(t, gateway, prefix)
	if err := want.Differences(got); err != nil {
		t.Errorf("the backup: %v", err)
	}
	log := c.awaitOK(t, "GET", gateway, "/log/"+prefix+"?values=100", "").Text
	if err := want.Differences(lastValues(t, log, prefix)); err != nil {
		t.Errorf("/log/%s: %v", prefix, err)
	}
	return dir
}
