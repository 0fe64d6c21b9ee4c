package mirrors

import (
	"context"
	"errors"
	"maps"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/kv"
	"ringkv/gateway/formats/checkpoint"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/clustertest"
)

// scrape returns the metric by folder, once the read that the scrape may cause has ended or hangs.
func (g *gateway) scrape() map[string]float64 {
	g.t.Helper()
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(g.Checkpoints)
	families, err := registry.Gather()
	if err != nil {
		g.t.Fatal(err)
	}
	seconds := map[string]float64{}
	for _, family := range families {
		if family.GetName() != "ringkv_mirror_timestamp_seconds" {
			continue
		}
		for _, m := range family.GetMetric() {
			seconds[m.GetLabel()[0].GetValue()] = m.GetGauge().GetValue()
		}
	}
	synctest.Wait()
	return seconds
}

func (g *gateway) expectMetric(want map[string]float64) {
	g.t.Helper()
	if got := g.scrape(); !maps.Equal(got, want) {
		g.t.Errorf("the metric is %v, want %v", got, want)
	}
}

func TestTheMetricFollowsAMirrorUntilItIsPromoted(t *testing.T) {
	run(t, func(t *testing.T, g *gateway) {
		other, c := newGateway(t, g.store.Cluster.NewStore()), first("app/")
		expectAtBoth := func(want map[string]float64) {
			t.Helper()
			g.save(&c)
			g.expectMetric(want)
			time.Sleep(maxAge)
			other.scrape()
			other.expectMetric(want)
		}
		expectAtBoth(map[string]float64{"app/": 0})
		c.Time = time.UnixMilli(1500)
		expectAtBoth(map[string]float64{"app/": 1.5})
		g.post(412, "", "app/", changeOf(first("app/")))
		g.expectMetric(map[string]float64{"app/": 1.5})
		c.Promoted = true
		expectAtBoth(nil)
	})
}

func TestScrapesCauseFewReads(t *testing.T) {
	run(t, func(t *testing.T, g *gateway) {
		var reads atomic.Int32
		g.store.Before(func(clustertest.Op, string) error { reads.Add(1); return nil })
		expectReadsInTenMinutes := func(want int32) {
			t.Helper()
			reads.Store(0)
			for range 600 {
				g.scrape()
				time.Sleep(time.Second)
			}
			if reads.Load() != want {
				t.Errorf("a scrape a second causes %d reads in ten minutes, want %d", reads.Load(), want)
			}
		}
		time.Sleep(time.Hour)
		if reads.Load() != 0 {
			t.Errorf("a gateway that nobody scrapes has made %d reads", reads.Load())
		}
		expectReadsInTenMinutes(2)
		g.scrape() // the next idle read is five minutes away
		g.save(new(first("app/")))
		g.save(new(first("web/")))
		expectReadsInTenMinutes(20)
	})
}

func TestScrapesDontWaitForNodes(t *testing.T) {
	run(t, func(t *testing.T, g *gateway) {
		g.save(new(first("app/")))
		fail := make(chan struct{})
		g.store.Before(func(clustertest.Op, string) error { <-fail; return errors.New("no quorum") })
		began := time.Now()
		for range 3 {
			g.expectMetric(map[string]float64{"app/": 0})
		}
		if took := time.Since(began); took > 0 {
			t.Errorf("the scrapes took %v", took)
		}
		close(fail)
		synctest.Wait()
		g.expectMetric(map[string]float64{"app/": 0})
	})
}

// A lateReader holds the result of a list back until resume is closed.
type lateReader struct {
	kv.Reader
	resume chan struct{}
}

func (r lateReader) List(ctx context.Context, prefix, after string, limit int, opt coordinator.ReadOptions) (
	coordinator.Page, error,
) {
	page, err := r.Reader.List(ctx, prefix, after, limit, opt)
	<-r.resume
	return page, err
}

func TestASlowReadDoesntBringAPromotedMirrorBack(t *testing.T) {
	run(t, func(t *testing.T, g *gateway) {
		c, resume := first("app/"), make(chan struct{})
		g.save(&c)
		g.keys = lateReader{g.store, resume}
		g.scrape()
		c.Promoted = true
		g.save(&c)
		close(resume)
		synctest.Wait()
		g.expectMetric(nil)
	})
}

func TestNoFolderBreaksTheMetric(t *testing.T) {
	run(t, func(t *testing.T, g *gateway) {
		want := map[string]float64{}
		for _, folder := range []string{"", "/", "\"\\\n\x00{}/", strings.Repeat("ä/", 341)} {
			g.save(new(first(folder)))
			want[folder] = 0
		}
		// Clients of old releases could write these.
		for key, value := range map[string]string{
			checkpoint.Key("\xff/"):    "{\"format\":1,\"folder\":\"\xff/\"}",
			checkpoint.Prefix + "copy": `{"format":1,"folder":"copy/"}`,
			checkpoint.Key("text/"):    "text",
		} {
			if _, err := g.store.Put(t.Context(), record.Record{Key: key, Value: []byte(value)}); err != nil {
				t.Fatal(err)
			}
		}
		other := newGateway(t, g.store.Cluster.NewStore())
		other.scrape()
		other.expectMetric(want)
	})
}
