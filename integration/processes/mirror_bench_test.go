//go:build integration && linux

package processes

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"flag"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/deploy/subprocess"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

var (
	mirrorKeys  = flag.Int("mirror-keys", 10_000, "`number` of keys in BenchmarkMirror's first copies")
	mirrorTurns = flag.Int("mirror-turns", 3, "`number` of turns that BenchmarkMirror gives each system")
)

// BenchmarkMirror measures ringkv mirror and etcdctl make-mirror in turns. Each side is one new server, the mirror runs
// beside the target, and values have 100 bytes.
//
//	first-copy-s   from the mirror's start until the target has all keys
//	lag-ms         the median time from the source's acknowledgement until a read of the target finds the key
//	written/s      the new keys that the source takes from 16 clients without pauses
//	copied/s       those that reach the target meanwhile; if that is less, the mirror falls behind
//
// Then it copies 3 and 30 times as many keys with ringkv mirror -once.
//
//	go test -tags integration ./integration/processes -run '^$' -bench Mirror -benchtime 1x
func BenchmarkMirror(b *testing.B) {
	for turn := 1; turn <= *mirrorTurns; turn++ {
		b.Run(fmt.Sprint("ringkv/turn=", turn), func(b *testing.B) { ringkvMirroring(b).measure(b) })
		b.Run(fmt.Sprint("etcd/turn=", turn), func(b *testing.B) { etcdMirroring(b).measure(b) })
	}
	for _, keys := range []int{3 * *mirrorKeys, 30 * *mirrorKeys} {
		b.Run(fmt.Sprint("once/keys=", keys), func(b *testing.B) {
			p := newMirrorPair(b, NewCluster(b, oneNode), oneNode)
			p.source.fillApp(b, keys)
			began, mirror := time.Now(), startForTest(b, p.mirror(b, "g1", "-once"))
			b.ReportMetric(peakMemory(mirror.PID()), "peak-MiB")
			b.ReportMetric(time.Since(began).Seconds(), "first-copy-s")
			b.ReportMetric(0, "ns/op")
			if awaitExit(b, mirror) != 0 || !strings.HasSuffix(lastLogLine(mirror), fmt.Sprint("Keys: ", keys)) {
				b.Error("the copy isn't complete")
			}
		})
	}
}

// A mirroring is a source with keys in app/, an empty target, and the command that mirrors the folder.
type mirroring struct {
	command subprocess.Command
	put     func(key, value string) load.Reply // writes the source
	has     func(key string) bool              // reads the target
	count   func() int                         // counts the target's keys
}

func (m mirroring) measure(b *testing.B) {
	b.ReportMetric(0, "ns/op")
	began := time.Now()
	startForTest(b, m.command)
	load.Eventually(b, patience, "the first copy ends", func() error {
		if keys := m.count(); keys != *mirrorKeys {
			return fmt.Errorf("it has %d keys", keys)
		}
		return nil
	})
	b.ReportMetric(time.Since(began).Seconds(), "first-copy-s")
	b.ReportMetric(m.medianLag(b).Seconds()*1000, "lag-ms")
	m.measureRates(b)
}

func (m mirroring) medianLag(b *testing.B) time.Duration {
	lags := make([]time.Duration, 41)
	for i := range lags {
		key := fmt.Sprint("app/lag/", i)
		if r := m.put(key, hundredBytes(i)); r.Status != 200 {
			b.Fatalf("put %s: %v", key, r)
		}
		acked := time.Now()
		for tick := time.Tick(2 * time.Millisecond); !m.has(key); <-tick {
			if time.Since(acked) > patience {
				b.Fatalf("%s doesn't reach the target", key)
			}
		}
		lags[i] = time.Since(acked)
	}
	slices.Sort(lags)
	return lags[len(lags)/2]
}

// measureRates writes only new keys, since a mirror may skip the older values of a key.
func (m mirroring) measureRates(b *testing.B) {
	const clients, warmUp, window = 16, time.Second, 5 * time.Second
	ctx, cancel := context.WithCancel(b.Context())
	var all sync.WaitGroup
	defer all.Wait()
	defer cancel()
	var written atomic.Int64
	for client := range clients {
		all.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				if m.put(fmt.Sprintf("app/rate/%d/%d", client, i), hundredBytes(i)).Status == 200 {
					written.Add(1)
				}
			}
		})
	}
	time.Sleep(warmUp)
	copiedBefore, writtenBefore, began := m.count(), written.Load(), time.Now()
	time.Sleep(window)
	copiedAfter, writtenAfter, seconds := m.count(), written.Load(), time.Since(began).Seconds()
	b.ReportMetric(float64(writtenAfter-writtenBefore)/seconds, "written/s")
	b.ReportMetric(float64(copiedAfter-copiedBefore)/seconds, "copied/s")
}

func ringkvMirroring(b *testing.B) mirroring {
	p := newMirrorPair(b, NewCluster(b, oneNode), oneNode)
	p.source.fillApp(b, *mirrorKeys)
	client, source, target := load.NewClient(b), p.source.Address(b, "g1"), p.target.Address(b, "g1")
	return mirroring{
		command: p.mirror(b, "g1"),
		put:     func(key, value string) load.Reply { return client.Put(b.Context(), source, key, value) },
		has:     func(key string) bool { return client.Get(b.Context(), target, key).Status == 200 },
		count: func() int {
			c, err := p.checkpoint(b)
			if err != nil {
				b.Fatal(err)
			}
			return c.Keys
		},
	}
}

// etcdMirroring asks etcd by its JSON API. The mirror itself uses gRPC.
func etcdMirroring(b *testing.B) mirroring {
	tier.Need(b, tier.Installed("etcd", "etcd-server"), tier.Installed("etcdctl", "etcd-client"))
	client, source, target := load.NewClient(b), startEtcd(b), startEtcd(b)
	post := func(addr, method, body string) load.Reply {
		return client.Do(b.Context(), "POST", addr, "/v3/kv/"+method, &body)
	}
	encode := func(text string) string { return base64.StdEncoding.EncodeToString([]byte(text)) }
	pair := func(key, value string) string {
		return fmt.Sprintf(`{"key":%q,"value":%q}`, encode(key), encode(value))
	}
	count := func(key, end string) int {
		r := post(target, "range", fmt.Sprintf(`{"key":%q,"range_end":%q,"count_only":true}`, encode(key), encode(end)))
		var answer struct {
			Count int `json:"count,string"`
		}
		if err := cmp.Or(r.Err, json.Unmarshal([]byte(r.Text), &answer)); err != nil || r.Status != 200 {
			b.Fatalf("count the keys from %s: %v: %v", key, r, err)
		}
		return answer.Count
	}
	var puts []string
	for i := range *mirrorKeys {
		puts = append(puts, `{"request_put":`+pair(fmt.Sprint("app/", i), hundredBytes(i))+`}`)
	}
	for some := range slices.Chunk(puts, 100) {
		if r := post(source, "txn", `{"success":[`+strings.Join(some, ",")+`]}`); r.Status != 200 {
			b.Fatalf("fill etcd: %v", r)
		}
	}
	return mirroring{
		command: subprocess.Command{Name: "make-mirror", Path: "etcdctl",
			Args: []string{"--endpoints", newFarLink(b, source).addr, "make-mirror", "--prefix", "app/", target}},
		put:   func(key, value string) load.Reply { return post(source, "put", pair(key, value)) },
		has:   func(key string) bool { return count(key, "") == 1 },
		count: func() int { return count("app/", "app0") },
	}
}

func startEtcd(b *testing.B) (addr string) {
	addr = freeAddress(b)
	clients, peers := "http://"+addr, "http://"+freeAddress(b)
	startForTest(b, subprocess.Command{Name: "etcd", Path: "etcd", Args: []string{"--data-dir", b.TempDir(),
		"--listen-client-urls", clients, "--advertise-client-urls", clients, "--listen-peer-urls", peers,
		"--initial-advertise-peer-urls", peers, "--initial-cluster", "default=" + peers}})
	load.Eventually(b, patience, "etcd serves", func() error {
		return subprocess.Ask(b.Context(), "GET", clients+"/health", "", nil)
	})
	return addr
}
