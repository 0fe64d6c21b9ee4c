package migration_test

import (
	"encoding/json"
	"os"
	"reflect"
	"testing"
	"time"

	"ringkv/gateway/core/ownership"
	"ringkv/hashring/protocol/record"
)

// The file is the table in the data directories of release 0.4, which package node/offline opens. That
// cluster adopted one folder, and adopted and released another. Never replace the file.
func TestTableOfAReleasedVersion(t *testing.T) {
	value, err := os.ReadFile("testdata/9779ff6d.json")
	if err != nil {
		t.Fatal(err)
	}
	stored, err := ownership.Decode(record.Record{Key: record.FoldersKey, Version: record.At(time.Now()), Value: value})
	if err != nil {
		t.Fatal(err)
	}
	at := func(minute, second, nanosecond int) time.Time {
		return time.Date(2026, 12, 27, 11, minute, second, nanosecond, time.UTC)
	}
	want := ownership.Entries{
		"adopted/":  {In: ownership.Ringkv, Turn: 1, Since: at(51, 10, 506564977), ConsulIndex: 40},
		"returned/": {In: ownership.Consul, Turn: 3, Since: at(51, 11, 754391637)},
		"stays/":    {In: ownership.Consul, Since: at(50, 55, 357126564)},
	}
	if !reflect.DeepEqual(stored.Folders, want) || stored.Move != nil {
		t.Errorf("the table is %+v, want the folders %+v and no move", stored, want)
	}
	l := ownership.NewView(stored, ownership.Flags{FromConsul: ownership.Folders{"adopted/", "returned/", "stays/"}})
	for key, want := range map[string]ownership.Store{
		"adopted/a": ownership.Ringkv, "returned/a": ownership.Consul, "stays/a": ownership.Consul, "app/a": ownership.Ringkv,
	} {
		if got := l.StoreOf(key); got != want {
			t.Errorf("%s is in %s, want %s", key, got, want)
		}
	}
}

// The files are the table of release 0.5, and its copy in Consul. That cluster also adopted a held lock, and
// restarted its gateway with one of two entries of -consul-keys. Never replace the files.
func TestTableWithPinsOfAReleasedVersion(t *testing.T) {
	value, err := os.ReadFile("testdata/262088aa.json")
	if err != nil {
		t.Fatal(err)
	}
	stored, err := ownership.Decode(record.Record{Key: record.FoldersKey, Version: record.At(time.Now()), Value: value})
	if err != nil {
		t.Fatal(err)
	}
	at := func(second, nanosecond int) time.Time {
		return time.Date(2026, 12, 30, 3, 20, second, nanosecond, time.UTC)
	}
	want := &ownership.Table{Format: 1, Version: stored.Version,
		Folders: ownership.Entries{
			"adopted/":  {In: ownership.Ringkv, Turn: 1, Since: at(25, 804205734), ConsulIndex: 49, Locks: 1048577},
			"returned/": {In: ownership.Consul, Turn: 3, Since: at(27, 953988302), Release: "PTBYJN5JTEZP4YB7AP6HGYXC6P", Marked: true},
			"stays/":    {In: ownership.Consul, Since: at(24, 531524400)},
		},
		Enforced: ownership.Folders{"adopted/", "returned/", "stays/"},
		Pins:     ownership.Patterns{"pinned/"}, ClearPins: ownership.Patterns{"pinned/"},
		FormerPins: map[string]int{"former/": 3}, PinsUntil: map[string]time.Time{"former/": at(30, 406778644)},
	}
	if !reflect.DeepEqual(stored, want) {
		t.Errorf("the table is %+v, want %+v", stored, want)
	}
	view := ownership.NewView(stored, ownership.Flags{})
	if got := view.StoreOf("returned/a"); got != ownership.Consul {
		t.Errorf("for a program without -from-consul, returned/a is in %s, want %s", got, ownership.Consul)
	}
	if !view.LeftInConsul("former/lock") || view.LeftInConsul("pinned/lock") {
		t.Error("want former/, and only that, to count as a former pin whose locks may be left in Consul")
	}

	if value, err = os.ReadFile("testdata/262088aa-consul.json"); err != nil {
		t.Fatal(err)
	}
	var copied ownership.TableCopy
	if err := json.Unmarshal(value, &copied); err != nil {
		t.Fatal(err)
	}
	want.Version = record.Version{} // the JSON of a table has none
	if !reflect.DeepEqual(copied.Table, want) || copied.Version.String() != "000d1627bce39694-7b2ce078776556ad" {
		t.Errorf("the copy in Consul is %+v at %v, want %+v", copied.Table, copied.Version, want)
	}
}

// The files are the table of release 0.6, and its copy in Consul. Never replace them.
func TestTableAndTableCopyOfAReleasedVersion(t *testing.T) {
	value, err := os.ReadFile("testdata/33f96a0e.json")
	if err != nil {
		t.Fatal(err)
	}
	stored, err := ownership.Decode(record.Record{Key: record.FoldersKey, Version: record.At(time.Now()), Value: value})
	if err != nil {
		t.Fatal(err)
	}
	view := ownership.NewView(stored, ownership.Flags{})
	for key, want := range map[string]ownership.Store{
		"adopted/a": ownership.Ringkv, "returned/a": ownership.Consul, "stays/a": ownership.Consul,
	} {
		if got := view.StoreOf(key); got != want {
			t.Errorf("%s is in %s, want %s", key, got, want)
		}
	}

	if value, err = os.ReadFile("testdata/33f96a0e-consul.json"); err != nil {
		t.Fatal(err)
	}
	var copied ownership.TableCopy
	if err := json.Unmarshal(value, &copied); err != nil {
		t.Fatal(err)
	}
	stored.Version = record.Version{} // the JSON of a table has none
	if !reflect.DeepEqual(copied.Table, stored) || copied.Version.String() != "000d1656ef953bb2-f90eced648f2063c" {
		t.Errorf("the copy in Consul is %+v at %v, want %+v", copied.Table, copied.Version, stored)
	}
}
