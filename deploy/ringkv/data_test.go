package main

import (
	"context"
	"io"
	"strings"
	"testing"

	"ringkv/gateway/record"
	"ringkv/node/store"
	"ringkv/node/store/datadir"
	"ringkv/node/store/jsonstore"
)

// Nobody has answered for any slot here, so nobody knows whether other nodes have more.
func TestExportOfData(t *testing.T) {
	path := t.TempDir()
	dir, err := datadir.Open(path, "n1")
	if err != nil {
		t.Fatal(err)
	}
	s, err := jsonstore.Open(dir.Disk(), jsonstore.Options{Node: "n1", Disk: dir.Identity().Disk})
	if err != nil {
		t.Fatal(err)
	}
	var b store.Batch
	for i, key := range []string{"a/1", "a/2", "b"} {
		b.Records = append(b.Records, record.Record{Key: key, Value: []byte("v"),
			Version: record.Version{HLC: uint64(i + 1), Writer: 1}})
	}
	if err := s.Apply(b); err != nil {
		t.Fatal(err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	expect := func(want int, part string, args ...string) {
		t.Helper()
		status, out, errs := ringkv(append([]string{"export", "-data", path}, args...)...)
		if status != want || !strings.Contains(out+errs, part) {
			t.Errorf("ringkv export -data %v = %d, %s %s, want %d and %s", args, status, out, errs, want,
				part)
		}
	}
	expect(1, "its node runs")
	if err := dir.Close(); err != nil {
		t.Fatal(err)
	}
	expect(1, "add -incomplete")
	const line = `"value":"v","version":"0000000000000001-0000000000000001"}` + "\n"
	expect(0, `{"key":"a/1",`+line, "-incomplete")
	expect(0, `{"key":"b",`, "-incomplete")
	expect(0, `{"key":"b",`, "-incomplete", "-data", path+"/, ")
	expect(1, "with a comma before it", "-incomplete", t.TempDir())
	stopped, stop := context.WithCancel(t.Context())
	stop()
	err = exportData(stopped, call{out: io.Discard}, []string{path}, true)
	if err == nil || err.Error() != "stopped before the end, so keys are missing: export them again" {
		t.Errorf("an interrupted export says %v", err)
	}
	if status, _, _ := ringkv("export", "-data", ""); status != 2 {
		t.Errorf("without a directory, the status is %d, want 2", status)
	}
	if _, out, _ := ringkv("export", "-data", path, "-incomplete", "a/"); strings.Count(out, "\n") != 2 {
		t.Errorf("ringkv export -data … a/ = %s, want the two keys below a/", out)
	}
}
