package asof

import (
	"reflect"
	"strings"
	"testing"

	"ringkv/hashring"
	"ringkv/hashring/protocol/record"
)

var whole = Query{Key: "app/x y", Prefix: "a&b=ü", Slots: Slots{0: 1, hashring.Slots/8 - 1: 128},
	After: Place{"c%d", record.Version{HLC: 3, Writer: 4}}, From: record.Version{HLC: 1, Writer: 2},
	To: record.Version{HLC: 5}, Values: true, Largest: 7, Most: 6, Placement: 1<<64 - 1,
	Filter: Changed, OnlyLater: true, Ceiling: record.Version{HLC: 4}, PageBytes: 8, Deletions: []record.Version{{HLC: 9}, {HLC: 10}}}

func TestParseQuery(t *testing.T) {
	text := whole.Parameters().Encode()
	if got, err := ParseQuery(text, nil); !reflect.DeepEqual(got, whole) || err != nil {
		t.Errorf("ParseQuery(%s) = %+v, %v, want %+v", text, got, err, whole)
	}
	for name, value := range map[string]string{
		"from": "", "to": "0000000000000000-0000000000000001", "after_version": "1", "values": "",
		"largest": "", "most": "0", "placement": "-1", "slots": "AQ", "ceiling": "1", "page_bytes": "-1",
	} {
		bad := whole.Parameters()
		bad.Set(name, value)
		if _, err := ParseQuery(bad.Encode(), nil); err == nil || !strings.Contains(err.Error(), name) {
			t.Errorf("with %s=%s: error %v, want one that names it", name, value, err)
		}
	}
	if _, err := ParseQuery(text+"&prefix=%zz", nil); err == nil {
		t.Error("a prefix that can't be decoded stands for all keys")
	}
}

func TestAQueryHasTheParametersThatNodesOfTheLastReleaseNeed(t *testing.T) {
	sent := Query{Most: 1}.Parameters()
	for name, want := range map[string]string{"binary": "1", "former": "true", "returned": "true"} {
		if got := sent.Get(name); got != want {
			t.Errorf("%s=%s, want %s", name, got, want)
		}
	}
}

func FuzzParseQuery(f *testing.F) {
	f.Add(whole.Parameters().Encode())
	f.Add(Query{Most: 1}.Parameters().Encode())
	f.Fuzz(func(t *testing.T, text string) {
		q, err := ParseQuery(text, nil)
		if err != nil {
			return
		}
		if again, err := ParseQuery(q.Parameters().Encode(), nil); !reflect.DeepEqual(again, q) || err != nil {
			t.Errorf("ParseQuery(%q) = %+v, and then %+v, %v", text, q, again, err)
		}
	})
}
