package distance

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"ringkv/hashring/placement"
)

type fixed map[string]time.Duration

func (f fixed) RoundTrip(node string) time.Duration { return f[node] }

// A node is its zone and its round trip.
func TestTable(t *testing.T) {
	for name, c := range map[string]struct{ nodes, want string }{
		"a busy machine":             {":100µs :3ms :900µs", "[100µs 100µs 100µs]"},
		"zones on one machine":       {"a:100µs b:250µs c:60µs", "[60µs 60µs 60µs]"},
		"zones a millisecond apart":  {"a:200µs a:2ms b:1ms c:1.2ms", "[200µs 200µs 1ms 1ms]"},
		"a far zone":                 {"a:200µs b:2ms c:40ms", "[200µs 2ms 40ms]"},
		"far nodes without a zone":   {":40ms :200µs :42ms", "[40ms 200µs 40ms]"},
		"nodes that weren't reached": {"a:0s b:40ms b:0s", "[0s 40ms 40ms]"},
	} {
		doc, source := new(placement.Document), fixed{}
		for i, node := range strings.Fields(c.nodes) {
			zone, trip, _ := strings.Cut(node, ":")
			doc.Nodes = append(doc.Nodes, placement.Node{ID: fmt.Sprint(i), Zone: zone})
			source[fmt.Sprint(i)], _ = time.ParseDuration(trip)
		}
		var got []time.Duration
		for _, n := range doc.Nodes {
			got = append(got, newTable(source, doc, time.Time{}).To(n.ID))
		}
		if fmt.Sprint(got) != c.want {
			t.Errorf("%s: %v, want %s", name, got, c.want)
		}
	}
}

func TestAnEstimateFollowsTheRouteAndNotTheLoad(t *testing.T) {
	var e Estimate
	now, ms := time.Now(), time.Millisecond
	for _, step := range []struct {
		name              string
		took, lasts, want time.Duration
	}{
		{"the first answer", ms, time.Second, ms},
		{"a stall", time.Second, 20 * time.Second, ms},
		{"lasting load", 5 * ms, time.Hour, ms},
		{"a longer route", 40 * ms, 2*window + 2*time.Second, 40 * ms},
		{"a shorter one", 2 * ms, time.Second, 2 * ms},
	} {
		var got time.Duration
		for end := now.Add(step.lasts); now.Before(end); now = now.Add(time.Second) {
			got = e.Add(step.took, now)
		}
		if got != step.want {
			t.Errorf("after %s, the distance is %v, want %v", step.name, got, step.want)
		}
	}
}
