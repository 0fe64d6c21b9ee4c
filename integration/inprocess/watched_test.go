package inprocess_test

import (
	"fmt"
	"regexp"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// While a node joins and another one restarts, no request fails, each folder is listed in full only a
// few times, and every client hears of the next change. That costs no further list.
func TestWatchedFoldersOutlastAJoinAndARestart(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	t.Parallel()
	const folders = 300
	inprocess.Test(t, inprocess.Options{}, func(t *testing.T, c *inprocess.Cluster) {
		kv := c.ConsulClient(t, c.Address(t, "g1")).KV()
		put := func(folder int, value string) { c.Store(t, "g1", inprocess.Keys{fmt.Sprint(folder, "/key"): value}) }
		var watching sync.WaitGroup
		t.Cleanup(watching.Wait)
		answers := make([]chan string, folders) // of each blocking query: the value, or the error
		for i := range answers {
			put(i, "first")
			answers[i] = make(chan string)
			watching.Go(func() {
				for index := uint64(0); t.Context().Err() == nil; {
					pairs, meta, err := kv.List(fmt.Sprint(i, "/"), (&api.QueryOptions{WaitIndex: index}).WithContext(t.Context()))
					answer := fmt.Sprint(len(pairs), " keys, ", err)
					if len(pairs) == 1 {
						answer, index = string(pairs[0].Value), meta.LastIndex
					}
					select {
					case answers[i] <- answer:
					case <-t.Context().Done():
					}
				}
			})
			if got := <-answers[i]; got != "first" {
				t.Fatalf("the list of folder %d has %s", i, got)
			}
		}
		changeAll := func(value string) {
			t.Helper()
			for i := range answers {
				put(i, value)
				select {
				case got := <-answers[i]:
					if got != value {
						t.Fatalf("after a PUT of %s, the client of folder %d gets %s", value, i, got)
					}
				case <-time.After(inprocess.Patience):
					t.Fatalf("after a PUT of %s, the client of folder %d goes on waiting", value, i)
				}
			}
		}
		changeAll("before")
		generation := c.Generation(t)
		c.Start(t, "n4")
		load.Eventually(t, inprocess.Patience, "the placement has n4", func() error {
			if g := c.Generation(t); g <= generation {
				return fmt.Errorf("generation %d", g)
			}
			return nil
		})
		c.Stop(t, "n2")
		c.Start(t, "n2")
		changeAll("during")
		c.WaitWhole(t)
		changeAll("after")
		before := fullFolderReads(t, c)
		changeAll("later")
		if after := fullFolderReads(t, c); before > 5*folders || after > before+folders/10 {
			t.Errorf("%d folders were listed %d times, and %d more for a change of each", folders, before, after-before)
		}
	})
}

func fullFolderReads(t *testing.T, c *inprocess.Cluster) int {
	t.Helper()
	r := c.Client.Do(t.Context(), "GET", c.Address(t, "g1"), "/metrics", nil)
	found := regexp.MustCompile(`(?m)^ringkv_folder_reads_total\{kind="full"\} (\d+)$`).FindStringSubmatch(r.Text)
	if found == nil {
		t.Fatalf("/metrics doesn't count full reads: %.200v", r)
	}
	n, _ := strconv.Atoi(found[1]) // only digits
	return n
}
