package wire

import (
	"reflect"
	"strings"
	"testing"

	"ringkv/hashring"
	"ringkv/hashring/protocol/record"
)

func slotsOf(slots ...int) (set hashring.SlotSet) {
	for _, slot := range slots {
		set.Add(slot)
	}
	return set
}

func TestTheStepsOfASnapshotArriveWhole(t *testing.T) {
	for step := range CloseSnapshot + 2 {
		want := &SnapshotOptions{Step: step, List: 7, Pass: 2, Slots: slotsOf(1, 70), Merged: slotsOf(70), PageKeys: 3, PageBytes: 4}
		var got Request
		frame := requestFrame(nil, 1, new(listOf(ListOptions{Snapshot: want})))
		err := decodeRequest(frame[headerSize+1+idSize:], false, testMax, replicaSets{}, &got)
		if isKnown := step >= TakeSnapshot && step <= CloseSnapshot; isKnown != (err == nil) {
			t.Errorf("step %d gets the error %v", step, err)
		} else if isKnown && !reflect.DeepEqual(got.List.Snapshot, want) {
			t.Errorf("got %+v, want %+v", got.List.Snapshot, want)
		}
	}
}

func TestTheReportOfASnapshotArrivesWhole(t *testing.T) {
	report := &SnapshotReport{Changed: slotsOf(1), Unsettled: slotsOf(2), Occupied: slotsOf(3, 63, 100), Digests: []uint64{5, 6, 7},
		Page: []byte("page"), Next: "k"}
	decoded := func() (got Response, _ error) {
		sent := reportOf(SlotReport{Snapshot: report, Deletions: &DeletionReport{Newest: versionOf(3)}})
		return got, decodeResponse(responseFrame(nil, 1, &sent)[headerSize+1+idSize:], false, testMax, replicaSets{}, &got)
	}
	got, err := decoded()
	if err != nil || got.Status != OK || !reflect.DeepEqual(got.Report.Snapshot, report) {
		t.Fatalf("got %+v, %v, want %+v", got.Report, err, report)
	}
	for slot, want := range map[int]uint64{0: 0, 3: 5, 63: 6, 64: 0, 100: 7} {
		if digest := report.Digest(slot); digest != want {
			t.Errorf("slot %d has the digest %d, want %d", slot, digest, want)
		}
	}
	report.Digests = report.Digests[:2]
	if _, err := decoded(); err == nil {
		t.Error("a report with too few digests is accepted")
	}
}

var pageKeys = []PageKey{
	{Key: "app/a", Stored: versionOf(1), Known: versionOf(1)},
	{Key: "app/ab", Stored: versionOf(2)},
	{Key: "app/b" + strings.Repeat("c", MaxKey-5), Stored: versionOf(4), Known: versionOf(3)},
	{Key: "b", Stored: versionOf(5), Known: versionOf(5),
		Record: &record.Record{Key: "b", Version: versionOf(5), Value: []byte("value"), Type: "text/plain", Flags: 3}},
}

func pageOf(keys ...PageKey) []byte {
	w := new(PageWriter)
	for _, k := range keys {
		w.Add(k)
	}
	return w.Bytes()
}

func readPage(page []byte) (keys []PageKey, _ error) {
	var r PageReader
	for r.Reset(page); r.Len() > 0; {
		var k PageKey
		if err := r.Next(&k); err != nil {
			return keys, err
		}
		keys = append(keys, k)
	}
	return keys, nil
}

func TestAPageArrivesWholeAndInOrder(t *testing.T) {
	page := pageOf(pageKeys...)
	if got, err := readPage(page); err != nil || !reflect.DeepEqual(got, pageKeys) {
		t.Errorf("got %+v, %v, want %+v", got, err, pageKeys)
	}
	for name, wrong := range map[string][]byte{
		"cut short": page[:len(page)-1],
		"unsorted":  pageOf(pageKeys[1], pageKeys[0]),
		"repeated":  pageOf(pageKeys[0], pageKeys[0]),
		"too long":  pageOf(PageKey{Key: strings.Repeat("k", MaxKey+1)}),
	} {
		if _, err := readPage(wrong); err == nil {
			t.Errorf("a page that is %s is accepted", name)
		}
	}
}

func FuzzPage(f *testing.F) {
	f.Add(pageOf(pageKeys...))
	f.Fuzz(func(t *testing.T, page []byte) {
		keys, _ := readPage(page)
		for i, k := range keys {
			if k.Key == "" || len(k.Key) > MaxKey || (i > 0 && k.Key <= keys[i-1].Key) {
				t.Fatalf("key %d is %q", i, k.Key)
			}
		}
	})
}
