//go:build !smallring

package offline

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"ringkv/hashring/protocol/record"
	"ringkv/node/replica"
	"ringkv/node/store"
	"ringkv/node/store/datadir"
	"ringkv/node/store/jsonstore"
)

// testdata has the data directories of three nodes of each released version, and expected.json, what
// the cluster held. Add those of the next release.
var released = []string{"3470fe2", "f621583", "3b7a25c", withLocks, withClusterID, withReserve}

// onePerFormat has a release for segment formats 2 and 4, for tests that damage a node's only segment.
var onePerFormat = []string{"3470fe2", "f621583"}

// An expectation is the value of a key, nil if the key was deleted.
type expectation *struct {
	Value   []byte `json:"value_base64"`
	Type    string
	Flags   uint64
	TTL     int64
	Expires int64 // recorded since 3b7a25c
	Version string

	// These are recorded since 9779ff6d, the first release with locks.
	Session   string
	LockIndex uint64 `json:"lock_index"`
}

// unpack returns the data directories of a released version, and what they hold.
func unpack(t *testing.T, version string) (dirs []string, expected map[string]expectation) {
	t.Helper()
	packed, err := os.Open(filepath.Join("testdata", version+".tar.gz"))
	if err != nil {
		t.Fatal(err)
	}
	defer packed.Close()
	plain, err := gzip.NewReader(packed)
	if err != nil {
		t.Fatal(err)
	}
	root := t.TempDir()
	for in := tar.NewReader(plain); ; {
		h, err := in.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		path := filepath.Join(root, filepath.FromSlash(h.Name))
		if h.Typeflag == tar.TypeDir {
			continue
		}
		text, err := io.ReadAll(in)
		if err == nil {
			err = os.MkdirAll(filepath.Dir(path), 0o755)
		}
		if err == nil {
			err = os.WriteFile(path, text, 0o600)
		}
		if err == nil && h.Name[strings.LastIndexByte(h.Name, '/')+1:] == "expected.json" {
			err = json.Unmarshal(text, &expected)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	dirs, err = filepath.Glob(filepath.Join(root, "node*"))
	if err != nil || len(dirs) != 3 || len(expected) < 50 {
		t.Fatalf("%s has %d directories and %d keys (%v), want 3 and many", version, len(dirs),
			len(expected), err)
	}
	return dirs, expected
}

// content returns the checksums of all files below some directories.
func content(t *testing.T, dirs []string) map[string]uint32 {
	t.Helper()
	files := map[string]uint32{}
	for _, dir := range dirs {
		names, err := filepath.Glob(filepath.Join(dir, "*"))
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range names {
			text, err := os.ReadFile(name)
			if err != nil {
				t.Fatal(err)
			}
			files[name] = crc32.ChecksumIEEE(text)
		}
	}
	return files
}

func compare(t *testing.T, got map[string]record.Record, want map[string]expectation) {
	t.Helper()
	for key, w := range want {
		rec, there := got[key]
		switch {
		case w == nil && there:
			t.Errorf("%q is there again: %+v", key, rec)
		case w == nil:
		case !there:
			t.Errorf("%q is missing", key)
		case !bytes.Equal(rec.Value, w.Value) || rec.Type != w.Type || rec.Flags != w.Flags ||
			rec.Known().String() != w.Version || rec.Holder() != w.Session || rec.LockIndex() != w.LockIndex,
			(rec.Expires > 0) != (w.TTL > 0) || (w.Expires != 0 && rec.Expires != w.Expires):
			t.Errorf("%.40q = %.200v, want %.200v", key, rec, *w)
		}
	}
	for key := range got {
		if _, known := want[key]; !known && key != "ready" { // written to see that the cluster works
			t.Errorf("%q is there, and nobody stored it", key)
		}
	}
}

func TestReadsWhatReleasedVersionsStored(t *testing.T) {
	for _, version := range released {
		t.Run(version, func(t *testing.T) {
			dirs, expected := unpack(t, version)
			before := content(t, dirs)
			for _, some := range [][]string{dirs, dirs[1:], {dirs[2], dirs[0]}} {
				c, err := Open(some)
				if err != nil {
					t.Fatal(err)
				}
				if slots, nodes := c.Doubts(); slots > 0 {
					t.Errorf("%d slots are in doubt for want of %q, want none", slots, nodes)
				}
				compare(t, all(t, c), expected)
			}
			if after := content(t, dirs); !maps.Equal(before, after) {
				t.Error("the data directories have changed")
			}
		})
	}
}

// all returns what Each finds, and closes c.
func all(t *testing.T, c *Cluster) map[string]record.Record {
	t.Helper()
	got, last := map[string]record.Record{}, ""
	damaged, err := c.Each("", func(r record.Record) error {
		if r.Key <= last {
			t.Errorf("%q comes after %q", r.Key, last)
		}
		got[r.Key], last = r, r.Key
		return nil
	})
	if err != nil || len(damaged) > 0 {
		t.Errorf("Each: %q are damaged, %v", damaged, err)
	}
	if err := c.Close(); err != nil {
		t.Error(err)
	}
	return got
}

// A node starts with the data of f621583 and later. It refuses that of 3470fe2, and leaves it alone.
func TestNodesOpenWhatReleasedVersionsStored(t *testing.T) {
	for _, version := range released {
		t.Run(version, func(t *testing.T) { openAsNodes(t, version) })
	}
}

func openAsNodes(t *testing.T, version string) {
	dirs, expected := unpack(t, version)
	// No node alone can say what these keys hold. locks_test.go reads them from a quorum.
	maps.DeleteFunc(expected, func(key string, _ expectation) bool {
		return strings.HasPrefix(key, interruptedFolder)
	})
	before := content(t, dirs)
	for _, path := range dirs {
		dir, err := datadir.Open(path, "")
		if version == "3470fe2" {
			if !errors.Is(err, store.ErrFormat) || !strings.Contains(fmt.Sprint(err), "ringkv export -data") {
				t.Errorf("open what %s stored: %v, want the way over", version, err)
			}
			continue
		}
		if err != nil {
			t.Fatal(err)
		}
		who := dir.Identity()
		s, err := jsonstore.Open(dir.Disk(), jsonstore.Options{Node: who.Node, Disk: who.Disk,
			Manual: true})
		if err != nil {
			t.Fatal(err)
		}
		got := map[string]record.Record{}
		for key := range expected {
			if rec, ok, err := s.Get(key); err != nil || (ok && rec.Exists()) {
				got[key] = rec
			}
		}
		compare(t, got, expected)
		r, err := replica.New(s, replica.Options{ID: who.Node, Disk: who.Disk})
		if err != nil {
			t.Fatal(err)
		}
		if owned, behind := r.Slots(); owned != 4096 || behind != 0 {
			t.Errorf("%d slots, %d not in sync, want 4096 and 0", owned, behind)
		}
		if err := errors.Join(s.Close(), dir.Close()); err != nil {
			t.Error(err)
		}
	}
	after := content(t, dirs)
	maps.DeleteFunc(after, func(name string, _ uint32) bool { return filepath.Base(name) == "lock" })
	if version == "3470fe2" && !maps.Equal(before, after) {
		t.Errorf("the data directories of %s have changed", version)
	}
}

// In both formats a write that a crash has torn is no damage, and a damaged line is.
func TestTornEndsAndDamage(t *testing.T) {
	for _, version := range onePerFormat {
		for _, c := range []struct {
			what   string
			change func(segment []byte) []byte
			whole  bool
		}{
			{"torn", func(b []byte) []byte { return append(b, `{"key":"new","version":"0`...) }, true},
			{"damaged", func(b []byte) []byte {
				b[bytes.Index(b, []byte(`{"key":"text/`))+3] ^= 1
				return b
			}, false},
		} {
			dirs, expected := unpack(t, version)
			edit(t, dirs[0], c.change)
			opened, err := Open(dirs[:2])
			if err != nil {
				t.Fatal(err)
			}
			if slots, _ := opened.Doubts(); slots == 0 != c.whole {
				t.Errorf("%s, %s: %d slots are in doubt", version, c.what, slots)
			}
			compare(t, all(t, opened), expected)
		}
	}
}

// A copy of a directory may have broken off, or lack a file. What is left counts.
func TestIncompleteCopies(t *testing.T) {
	for _, version := range onePerFormat {
		for what, change := range map[string]func(t *testing.T, dir string){
			"a cut segment": func(t *testing.T, dir string) {
				path := filepath.Join(dir, "segment-00000001.jsonl")
				info, err := os.Stat(path)
				if err == nil {
					err = os.Truncate(path, info.Size()/2)
				}
				if err != nil {
					t.Fatal(err)
				}
			},
			"a damaged header": func(t *testing.T, dir string) {
				edit(t, dir, func(b []byte) []byte { b[0] = 'x'; return b })
			},
			"no segment 2": func(t *testing.T, dir string) {
				edit(t, dir, func(b []byte) []byte {
					header, _, _ := bytes.Cut(b, []byte{'\n'})
					header = bytes.Replace(header, []byte(`"segment":1`), []byte(`"segment":3`), 1)
					header = bytes.Replace(header, []byte(`"from":1`), []byte(`"from":3`), 1)
					third := append(wholeLine(header[:bytes.LastIndexByte(header, ',')]), '\n')
					if err := os.WriteFile(filepath.Join(dir, "segment-00000003.jsonl"), third, 0o600); err != nil {
						t.Fatal(err)
					}
					return seal(b)
				})
			},
			"no segment behind a seal": func(t *testing.T, dir string) {
				edit(t, dir, seal)
			},
		} {
			dirs, expected := unpack(t, version)
			change(t, dirs[0])
			for _, some := range [][]string{dirs[:2], dirs} {
				c, err := Open(some)
				if err != nil {
					t.Fatalf("%s, %s: %v", version, what, err)
				}
				if slots, _ := c.Doubts(); slots > 0 != (len(some) < 3) {
					t.Errorf("%s, %s: %d slots are in doubt with %d nodes", version, what, slots, len(some))
				}
				compare(t, all(t, c), expected)
			}
		}
	}
}

// edit changes the first segment in a directory.
func edit(t *testing.T, dir string, change func(segment []byte) []byte) {
	t.Helper()
	path := filepath.Join(dir, "segment-00000001.jsonl")
	segment, err := os.ReadFile(path)
	if err == nil {
		err = os.WriteFile(path, change(segment), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// seal ends a segment that is full.
func seal(segment []byte) []byte {
	lines := bytes.Count(segment, []byte{'\n'}) - 1
	return append(append(segment, wholeLine(fmt.Appendf(nil, `{"sealed":true,"lines":%d`, lines))...), '\n')
}

// wholeLine ends a line of a segment with its checksum.
func wholeLine(b []byte) []byte {
	return fmt.Appendf(bytes.Clone(b), `,"crc":"%08x"}`, crc32.Checksum(b, castagnoli))
}

func TestALaterVersionIsNamed(t *testing.T) {
	dirs, _ := unpack(t, "f621583")
	edit(t, dirs[0], func(b []byte) []byte {
		return append(append(b, wholeLine([]byte(`{"lease":1`))...), '\n')
	})
	_, err := Open(dirs)
	if err == nil || !strings.Contains(err.Error(), "use the program ringkv of that version") ||
		strings.Contains(err.Error(), "export -data") {
		t.Errorf("Open of what a later version wrote: %v, want to hear of its program", err)
	}
}
