package aged_test

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/aged"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// The first token is revoked early enough for its tombstones to be collected, and the second too late.
func TestLinesMatchARealCluster(t *testing.T) {
	tier.Verify(t)
	w := aged.Workload{Age: 20 * time.Minute, Secrets: 2, LoginEvery: 10 * time.Minute, TokenLife: time.Minute,
		PatroniClusters: 2, PatroniLoop: 10 * time.Second, ConfigKeys: 3, ConfigEvery: 4 * time.Minute}
	inprocess.Test(t, inprocess.Options{}, func(t *testing.T, c *inprocess.Cluster) {
		time.Sleep(time.Minute) // locks need a second ballot right after a start
		send(t, c, w)
		c.ExpectKeys(t, "g1", "", w.KeysAgo(0))
		template := t.TempDir()
		_, err := w.Build(t.Context(), template, time.Now())
		must(t, err)
		got, want := linesIn(t, template), linesIn(t, c.NodeData("n1"))
		if len(got) != len(want) {
			t.Errorf("the fixture has lines of %d keys and slots, and a real node of %d", len(got), len(want))
		}
		for subject := range want {
			if !slices.Equal(got[subject], want[subject]) {
				t.Errorf("the fixture has %d lines:\n%.2000s\na real node has %d:\n%.2000s", len(got[subject]),
					strings.Join(got[subject], ""), len(want[subject]), strings.Join(want[subject], ""))
			}
		}
		if !strings.Contains(fmt.Sprint(want), "gc_watermark") {
			t.Error("no tombstone was collected")
		}
	})
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// send runs a workload against a cluster, with Consul's client.
func send(t *testing.T, c *inprocess.Cluster, w aged.Workload) {
	ctx, client := t.Context(), c.ConsulClient(t, c.Address(t, "g1"))
	vault, err := load.OpenVaultWith(ctx, &http.Transport{DialContext: c.DialContext}, c.Address(t, "g1"), "", "vault/")
	must(t, err)
	for n := range w.Secrets {
		must(t, vault.NewSecret(ctx, n))
	}
	sessions := map[string]string{}
	put := func(key string, value []byte, lock *record.Lock) {
		if lock == nil {
			_, err := client.KV().Put(&api.KVPair{Key: key, Value: value}, nil)
			must(t, err)
			return
		}
		if sessions[key] == "" {
			sessions[key], _, err = client.Session().Create(&api.SessionEntry{Behavior: "delete", LockDelay: lock.Delay}, nil)
			must(t, err)
		}
		_, _, err := client.KV().Acquire(&api.KVPair{Key: key, Value: value, Session: sessions[key]}, nil)
		must(t, err)
	}
	for left := w.Age; left > 0; left -= time.Second {
		if left%w.LoginEvery == 0 {
			must(t, vault.Login(ctx, int(left/w.LoginEvery)))
		}
		if login := left + w.TokenLife; login%w.LoginEvery == 0 {
			must(t, vault.Revoke(ctx, int(login/w.LoginEvery)))
		}
		w.EachPut(left, put)
		time.Sleep(time.Second)
	}
}

var (
	// incidental matches what differs between any two runs, apart from versions.
	incidental = regexp.MustCompile(`"batch":\[.*?\]|"(head_crc|crc|session|since)":".*?"|/[0-9a-f]{16}"`)
	created    = regexp.MustCompile(`"created":\d+`)
	version    = regexp.MustCompile(`[0-9a-f]{16}-[0-9a-f]{16}`)
)

// linesIn returns the lines of each client's key and of each slot. Their versions are numbered as they appear.
func linesIn(t *testing.T, dir string) map[string][]string {
	segments, err := filepath.Glob(filepath.Join(dir, "segment-*.jsonl"))
	must(t, err)
	lines, versions := map[string][]string{}, map[string][]string{}
	for _, name := range segments {
		text, err := os.ReadFile(name)
		must(t, err)
		for line := range strings.Lines(string(text)) {
			subject, _, _ := strings.Cut(line, ",")
			isClientKey := strings.HasPrefix(subject, `{"key":`) && !strings.Contains(subject, ".ringkv/")
			if !isClientKey && !strings.HasPrefix(subject, `{"slot":`) {
				continue
			}
			line = version.ReplaceAllStringFunc(incidental.ReplaceAllString(line, "$1"), func(v string) string {
				if !slices.Contains(versions[subject], v) {
					versions[subject] = append(versions[subject], v)
				}
				return fmt.Sprint(slices.Index(versions[subject], v))
			})
			lines[subject] = append(lines[subject], created.ReplaceAllString(line, "created"))
		}
	}
	return lines
}
