package backupcmd

import (
	"context"
	"io"
	"strings"
	"testing"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/hashring/protocol/record"
	"ringkv/node/store"
	"ringkv/node/store/datadir"
	"ringkv/node/store/jsonstore"
)

// dataDir returns a data directory with some records. The caller closes it.
func dataDir(t *testing.T, records ...record.Record) (path string, _ io.Closer) {
	path = t.TempDir()
	dir, err := datadir.Open(path, "n1")
	if err != nil {
		t.Fatal(err)
	}
	s, err := jsonstore.Open(dir.Disk(), jsonstore.Options{Node: "n1", Disk: dir.Identity().Disk})
	if err != nil {
		t.Fatal(err)
	}
	var b store.Batch
	for i, rec := range records {
		if rec.Version = (record.Version{HLC: uint64(i + 1), Writer: 1}); rec.Value == nil {
			rec.Value = []byte("v")
		}
		b.Records = append(b.Records, rec)
	}
	if err := s.Apply(b); err != nil {
		t.Fatal(err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	return path, dir
}

// Nobody has answered for any slot here, so nobody knows whether other nodes have more.
func TestExportOfData(t *testing.T) {
	path, dir := dataDir(t, record.Record{Key: "a/1"}, record.Record{Key: "a/2"}, record.Record{Key: "b"})
	expect := func(want int, part string, args ...string) {
		t.Helper()
		status, out, errs := clitest.Run(t, append([]string{"export", "-data", path}, args...)...)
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
	expect(1, "there is no key that begins with", "-incomplete", "c/")
	stopped, stop := context.WithCancel(t.Context())
	stop()
	err := exportData(stopped, cli.Call{Console: clitest.ProgramOf(t).Console, Out: io.Discard}, []string{path}, true)
	if err == nil || err.Error() != "stopped before the end, so keys are missing: export them again" {
		t.Errorf("an interrupted export says %v", err)
	}
	if status, _, _ := clitest.Run(t, "export", "-data", ""); status != 2 {
		t.Errorf("without a directory, the status is %d, want 2", status)
	}
	if _, out, _ := clitest.Run(t, "export", "-data", path, "-incomplete", "a/"); strings.Count(out, "\n") != 2 {
		t.Errorf("ringkv export -data … a/ = %s, want the two keys below a/", out)
	}
}

func TestExportOfDataNamesWhatIsNotAsItSeems(t *testing.T) {
	const table = `{"folders":{"":{"in":"consul"},"app/":{"in":"ringkv"}},"consul_keys":["app/pin/"]}`
	path, dir := dataDir(t, record.Record{Key: record.FoldersKey, Value: []byte(table)}, record.Record{Key: "web/a"},
		record.Record{Key: "app/a"}, record.Record{Key: "app/pin/a"}, record.Record{Key: "ringkv/a"},
		record.Record{Key: "app/l", Lock: &record.Lock{Session: "4a1b2c3d-0000-0000-0000-000000000001", Delete: true}})
	if err := dir.Close(); err != nil {
		t.Fatal(err)
	}
	said := clitest.Hints(t)
	for prefix, want := range map[string]string{"app/a": "", "ringkv/": "", "app/l": "would make them permanent: app/l",
		"app/pin/": "Consul's: app/pin/a", "web/": "Consul's: web/a", "db/": "doesn't see the keys that are in Consul: db/",
		"": "in Consul: all folders that are not adopted, app/pin/"} {
		_, _, errs := clitest.Run(t, "export", "-incomplete", "-data", path, prefix)
		if got := said() + errs; !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("an export of %q says %q, want %q", prefix, got, want)
		}
	}
}
