package preflight

import (
	"strings"
	"testing"

	"ringkv/gateway/formats/capacity"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/wire"
)

func TestShortfalls(t *testing.T) {
	// a and b have both slots, and c and d have one each.
	replicasOf := func(slot int) []placement.Replica {
		return []placement.Replica{{ID: "a"}, {ID: "b"}, {ID: []string{"c", "d"}[slot]}}
	}
	node := func(memory, disk, deleted int64) *wire.Condition {
		return &wire.Condition{DiskSize: 1000, Room: placement.Room{Free: disk},
			Growth: &wire.Growth{Memory: placement.Room{Used: 500, Free: memory}, Deleted: deleted}}
	}
	large, unlimited := node(900, 900, 0), &wire.Condition{Growth: &wire.Growth{}}
	newKeys, longerValues := capacity.Bytes{Memory: 100, Disk: 100}, capacity.Bytes{Disk: 100}
	for name, tt := range map[string]struct {
		eachSlot capacity.Bytes
		a, c     *wire.Condition
		want     string
	}{
		"each node has just its share": {newKeys, node(200, 220, 0), node(100, 110, 0), ""},
		"one node lacks memory":        {newKeys, large, node(60, 900, 0), "c lacks 40B of memory for keys"},
		"deleted keys":                 {newKeys, node(50, 50, 170), node(50, 50, 60), ""},
		"a node is down":               {newKeys, nil, large, ""},
		"no limits":                    {newKeys, unlimited, unlimited, ""},
		"no new key":                   {longerValues, node(-50, 900, 0), large, ""},
		"one small disk":               {newKeys, node(900, 20, 0), large, ""},
		"a small disk, and one down":   {newKeys, node(900, 20, 0), nil, "a lacks 200B of disk space"},
		"two small disks": {longerValues, node(900, 20, 0), node(900, 20, 0),
			"a lacks 200B of disk space, c lacks 90B of disk space"},
	} {
		conditions := map[string]*wire.Condition{"a": tt.a, "b": large, "c": tt.c, "d": large}
		got := shortfalls(capacity.Need{0: tt.eachSlot, 1: tt.eachSlot}, replicasOf, conditions)
		if strings.Join(got, ", ") != tt.want {
			t.Errorf("%s: %q, want %q", name, got, tt.want)
		}
	}
}

func TestBadNeedsAreRefused(t *testing.T) {
	for _, body := range []string{``, `[]`, `{"x":{}}`, `{"-1":{}}`, `{"4096":{}}`, `{"1":{"disk":9223372036854775807}}`} {
		if need, err := parseNeed([]byte(body)); err == nil {
			t.Errorf("%s is taken as %v", body, need)
		}
	}
}
