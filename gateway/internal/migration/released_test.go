package migration

import (
	"os"
	"reflect"
	"testing"
	"time"

	"ringkv/gateway/record"
)

// The file is the table in the data directories of release 0.4, which package node/stopped opens. That
// cluster adopted one folder, and adopted and released another. Never replace the file.
func TestTableOfAReleasedVersion(t *testing.T) {
	value, err := os.ReadFile("testdata/9779ff6d.json")
	if err != nil {
		t.Fatal(err)
	}
	stored, err := decodeTable(record.Record{Key: record.FoldersKey, Version: record.At(time.Now()), Value: value})
	if err != nil {
		t.Fatal(err)
	}
	at := func(minute, second, nanosecond int) time.Time {
		return time.Date(2026, 12, 27, 11, minute, second, nanosecond, time.UTC)
	}
	want := owners{
		"adopted/":  {In: inRingkv, Turn: 1, Since: at(51, 10, 506564977), ConsulIndex: 40},
		"returned/": {In: inConsul, Turn: 3, Since: at(51, 11, 754391637)},
		"stays/":    {In: inConsul, Since: at(50, 55, 357126564)},
	}
	if !reflect.DeepEqual(stored.Folders, want) || stored.Move != nil {
		t.Errorf("the table is %+v, want the folders %+v and no move", stored, want)
	}
	l := newLayout(stored, Folders{"adopted/", "returned/", "stays/"})
	for key, want := range map[string]store{
		"adopted/a": inRingkv, "returned/a": inConsul, "stays/a": inConsul, "app/a": inRingkv,
	} {
		if got := l.storeOf(key); got != want {
			t.Errorf("%s is in %s, want %s", key, got, want)
		}
	}
}
