package inprocess_test

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// sumOfMetric adds up a metric without labels over some programs.
func sumOfMetric(t *testing.T, c *inprocess.Cluster, metric string, programs ...string) (sum float64) {
	t.Helper()
	line := regexp.MustCompile(`(?m)^` + metric + ` (\S+)$`)
	for _, name := range programs {
		found := line.FindStringSubmatch(c.Client.Do(t.Context(), "GET", c.Address(t, name), "/metrics", nil).Text)
		if found == nil {
			t.Fatalf("%s has no metric %s", name, metric)
		}
		n, err := strconv.ParseFloat(found[1], 64)
		if err != nil {
			t.Fatal(err)
		}
		sum += n
	}
	return sum
}

func TestAListOfNamesCostsWhatTheNamesCost(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	inprocess.Test(t, inprocess.Options{}, func(t *testing.T, c *inprocess.Cluster) {
		g1, sizes := c.Address(t, "g1"), map[string]int{}
		for i, size := range []int{0, 1, 3 << 10, 100 << 10, 100 << 10, 100 << 10, 1 << 20, 1 << 20} {
			// The keys with z come after a subfolder that reaches beyond one read, so the nodes skip by then.
			for _, key := range []string{fmt.Sprint("a/", i), fmt.Sprint("a/z", i)} {
				sizes[key] = size
				value := strings.Repeat("v", size)
				r := c.Client.Do(t.Context(), "PUT", g1, "/kv/"+key+"?ttl=1h", &value, "Content-Type: text/csv")
				if r.Status != 200 {
					t.Fatal(r)
				}
			}
		}
		c.Store(t, "g1", inprocess.NumberedKeys("a/sub/", 30, "v"))
		for _, down := range []string{"", "n1"} {
			nodes := c.Nodes()
			if down != "" {
				c.Kill(t, down)
				nodes = nodes[1:]
				time.Sleep(5 * time.Second)
			}
			for _, path := range []string{"/list/a/?limit=20", "/list/a/?recursive", "/v1/kv/a/?keys", "/du?prefix=a/"} {
				before := sumOfMetric(t, c, "ringkv_wire_server_written_bytes_total", nodes...)
				r := c.Client.Do(t.Context(), "GET", g1, path, nil)
				sent := sumOfMetric(t, c, "ringkv_wire_server_written_bytes_total", nodes...) - before
				if r.Status != 200 || sent > 20<<10 {
					t.Errorf("with %q down, the nodes send %.0f bytes for %s: %.200v", down, sent, path, r)
				}
				if strings.HasPrefix(path, "/list/") {
					expectDetails(t, r.Text, sizes)
				}
			}
		}
		var lists sync.WaitGroup
		for range 20 {
			lists.Go(func() {
				if r := c.Client.Do(t.Context(), "GET", g1, "/list/a/", nil); r.Status != 200 {
					t.Errorf("one of 20 lists at once gets %v", r)
				}
			})
		}
		lists.Wait()
	})
}

// expectDetails checks that a page of /list/ has these keys with their sizes, a type and an expiry time.
func expectDetails(t *testing.T, text string, sizes map[string]int) {
	t.Helper()
	var page struct {
		Keys []struct {
			Key, Type     string
			Size, Expires int
		}
	}
	if err := json.Unmarshal([]byte(text), &page); err != nil {
		t.Fatal(err)
	}
	found := 0
	for _, k := range page.Keys {
		if size, wanted := sizes[k.Key]; wanted {
			if found++; k.Size != size || k.Type != "text/csv" || k.Expires == 0 {
				t.Errorf("the list has %+v, want the size %d, a type and an expiry time", k, size)
			}
		}
	}
	if found != len(sizes) {
		t.Errorf("the list has %d of %d keys", found, len(sizes))
	}
}
