package backups

//lint:file-ignore SA1019 age deprecates X25519 keys, but most users have such keys, and their backups must go on.

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/iotest"
	"time"

	"filippo.io/age"

	"ringkv/deploy/ringkv/internal/blobstore"
	"ringkv/gateway/formats/keyfile"
	"ringkv/hashring/protocol/record"
)

// A memory is a place with faults.
type memory struct {
	mu                         sync.Mutex // guards files during the calls of the place
	files                      map[string][]byte
	alter                      func([]byte) []byte // changes what Put stores
	putErr, readErr, removeErr error
}

func newMemory() *memory { return &memory{files: map[string][]byte{}} }

func (m *memory) String() string { return "memory" }

func (m *memory) Put(_ context.Context, name string, content *io.SectionReader) error {
	file, err := io.ReadAll(content)
	if err = cmp.Or(err, m.putErr); err != nil {
		return err
	} else if m.alter != nil {
		file = m.alter(file)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.files[name] = file
	return nil
}

func (m *memory) Get(_ context.Context, name string) (io.ReadCloser, int64, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	file, ok := m.files[name]
	var content io.Reader = bytes.NewReader(file)
	if !ok {
		return nil, 0, fs.ErrNotExist
	} else if m.readErr != nil {
		content = io.MultiReader(bytes.NewReader(file[:len(file)/2]), iotest.ErrReader(m.readErr))
	}
	return io.NopCloser(content), int64(len(file)), nil
}

func (m *memory) List(_ context.Context, names blobstore.Range, found func(blobstore.File) bool) error {
	var files []blobstore.File
	m.mu.Lock()
	for name, content := range m.files {
		if names.Has(name) {
			files = append(files, blobstore.File{Name: name, Size: int64(len(content))})
		}
	}
	m.mu.Unlock()
	slices.SortFunc(files, func(a, b blobstore.File) int { return strings.Compare(a.Name, b.Name) })
	for _, f := range files {
		if !found(f) {
			break
		}
	}
	return nil
}

func (m *memory) Remove(_ context.Context, name string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.removeErr == nil {
		delete(m.files, name)
	}
	return m.removeErr
}

var noon = time.Date(2026, 12, 24, 12, 0, 0, 0, time.UTC)

const twoKeys = `{"key":"a","value":"secret"}` + "\n" + `{"key":"b","value":"2","flags":3}` + "\n"

func publish(t testing.TB, in *memory, to Recipients, lines string) (name string, err error) {
	t.Helper()
	draft, err := NewDraft(to)
	if err != nil {
		t.Fatal(err)
	}
	defer draft.Close()
	for line := range strings.Lines(lines) {
		if err := draft.Add([]byte(line)); err != nil {
			t.Fatal(err)
		}
	}
	return draft.Publish(t.Context(), in, Manifest{Time: noon})
}

// restore returns the lines that a restore would store. It calls checked between its two reads.
func restore(t testing.TB, from Source, checked func()) (string, error) {
	backup, err := Fetch(t.Context(), from, nil)
	if err != nil {
		return "", err
	}
	defer backup.Close()
	checked()
	records, err := backup.Read(t.Context(), "")
	if err != nil {
		t.Fatalf("a checked backup can't be opened: %v", err)
	}
	var lines []byte
	for range backup.Keys {
		rec, err := records.Next()
		if err != nil {
			t.Fatalf("a checked backup can't be read: %v", err)
		}
		lines = keyfile.AppendLine(lines, rec.Record)
	}
	return string(lines), nil
}

func newKey(t testing.TB) (Recipients, Identities) {
	key, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	return Recipients{key.Recipient()}, Identities{key}
}

func zip(text string) []byte {
	var file bytes.Buffer
	w := gzip.NewWriter(&file)
	_, _ = io.WriteString(w, text)
	_ = w.Close()
	return file.Bytes()
}

func sourceOf(file []byte) Source {
	return Source{Place: &memory{files: map[string][]byte{"f": file}}, Name: "f"}
}

func wantError(t *testing.T, what string, err error, want string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("%s: %v, want an error with %q", what, err, want)
	}
}

func TestNoFlippedBitAndNoCutGoesUnnoticed(t *testing.T) {
	public, private := newKey(t)
	for _, to := range []Recipients{nil, public} {
		in := newMemory()
		name, err := publish(t, in, to, twoKeys)
		if err != nil {
			t.Fatal(err)
		}
		whole := in.files[name]
		try := func(file []byte) (string, error) {
			in.files[name] = file
			return restore(t, Source{in, name, private}, func() {})
		}
		for i := range whole {
			_, err := try(whole[:i])
			wantError(t, fmt.Sprintf("%s cut at %d", name, i), err, name+" in memory is corrupt")

			flipped := slices.Clone(whole)
			flipped[i] ^= 1 << (i % 8)
			// Some bits of gzip mean nothing, such as the time in its header.
			if got, err := try(flipped); err != nil || to != nil || got != twoKeys {
				wantError(t, fmt.Sprintf("%s flipped at %d", name, i), err, "corrupt")
			}
		}
		_, err = try(append(whole, 0))
		wantError(t, name+" with one more byte", err, "corrupt")
	}
}

func TestFilesThatAreNoBackups(t *testing.T) {
	for want, file := range map[string][]byte{"invalid header": []byte("some other file"), "no keys": zip(""),
		"checksum by which a restore could verify it: store its keys with ringkv import": []byte(twoKeys),
		"ringkv import": []byte("\ufeff\n[]"), "writes it: it is compressed with zstd": []byte("\x28\xb5\x2f\xfd"),
		"name it in -identity": []byte("# a key\nAGE-SECRET-KEY-1"),
		"line 3":               zip(twoKeys + "{\n"), "out of order": zip(twoKeys + twoKeys), "empty": {}} {
		_, err := Check(t.Context(), sourceOf(file), nil)
		wantError(t, "Check", err, want)
	}
}

func TestARestoreReadsWhatWasChecked(t *testing.T) {
	in := &memory{files: map[string][]byte{"f": zip(twoKeys)}}
	got, err := restore(t, Source{Place: in, Name: "f"}, func() { clear(in.files["f"]) })
	if err != nil || got != twoKeys {
		t.Errorf("restored %q (%v), want %q", got, err, twoKeys)
	}
}

func TestEncryption(t *testing.T) {
	classic, _ := age.GenerateX25519Identity()
	second, _ := age.GenerateX25519Identity()
	hybrid, _ := age.GenerateHybridIdentity()
	_, wrong := newKey(t)
	for list, keys := range map[string]Identities{
		classic.Recipient().String() + ", " + second.Recipient().String(): {classic, second},
		hybrid.Recipient().String():                                       {hybrid},
	} {
		to, err := ParseRecipients(list)
		if err != nil {
			t.Fatal(err)
		}
		in := newMemory()
		name, err := publish(t, in, to, twoKeys)
		if err != nil || name != "ringkv-20261224T120000Z.jsonl.gz.age" {
			t.Fatalf("Publish = %q, %v", name, err)
		}
		for _, key := range keys {
			if got, err := restore(t, Source{in, name, Identities{key}}, func() {}); got != twoKeys {
				t.Errorf("restored %q (%v), want %q", got, err, twoKeys)
			}
		}
		_, err = Check(t.Context(), Source{in, name, nil}, nil)
		wantError(t, "no key", err, "name the file with its private key in -identity")
		_, err = Check(t.Context(), Source{in, name, wrong}, nil)
		wantError(t, "a wrong key", err, "not encrypted for the key in -identity")
	}
	for _, list := range []string{"", classic.Recipient().String() + ",", classic.String(),
		classic.Recipient().String() + "," + hybrid.Recipient().String()} {
		if _, err := ParseRecipients(list); err == nil || strings.Contains(err.Error(), "SECRET") {
			t.Errorf("ParseRecipients(%.20q): %v", list, err)
		}
	}
}

func TestPublishFails(t *testing.T) {
	other := func([]byte) []byte { return zip(strings.Replace(twoKeys, "2", "9", 1)) }
	for _, tt := range []struct {
		in          *memory
		lines, want string
		filesLeft   int
	}{
		{&memory{}, "", "no keys", 0},
		{&memory{putErr: errors.New("no space left")}, twoKeys, "no space left", 0},
		{&memory{alter: func(b []byte) []byte { return b[:len(b)-1] }}, twoKeys, "It was removed", 0},
		{&memory{alter: func(b []byte) []byte { b[4] ^= 1; return b }}, twoKeys, "It was removed", 0},
		{&memory{alter: other}, twoKeys, "differs from what was sent", 0},
		{&memory{alter: other, removeErr: fs.ErrPermission}, twoKeys, "Remove it", 1},
		{&memory{readErr: io.ErrUnexpectedEOF}, twoKeys, "may be whole", 1},
	} {
		tt.in.files = map[string][]byte{}
		_, err := publish(t, tt.in, nil, tt.lines)
		if wantError(t, "Publish", err, tt.want); len(tt.in.files) != tt.filesLeft {
			t.Errorf("after %v, there are %d files, want %d", err, len(tt.in.files), tt.filesLeft)
		}
	}
}

func TestPrune(t *testing.T) {
	for _, tt := range []struct {
		days          int
		kept, deleted string // day and time in December; now is 24T1200
	}{
		{30, "23T1200 23T1300 24T0000 24T0100 24T1200 25T0000 25T0100", ""},
		{30, "21T2359 22T0000 23T0500 23T1200", "22T0001 22T2359 23T0600 23T1159"},
		{2, "22T1200 23T0000", "01T0000 22T0000 22T1159 22T1300"},
		{1, "23T1200 23T1201", "23T0000 23T1159"},
	} {
		in := newMemory()
		name := func(at string) string { return "ringkv-202612" + at + "00Z.jsonl.gz" }
		want := []string{"notes.txt", name("01T0000") + ".bak", "my-" + name("01T0000"),
			"ringkv-20261201T000000.5Z.jsonl.gz"}
		for i, at := range strings.Fields(tt.kept) {
			want = append(want, name(at)+[]string{"", ".age"}[i%2])
		}
		for _, file := range want {
			in.files[file] = nil
		}
		for i, at := range strings.Fields(tt.deleted) {
			in.files[name(at)+[]string{".age", ""}[i%2]] = nil
		}
		p, err := Prune(t.Context(), Source{Place: in, Name: name("24T1200")}, noon.In(time.FixedZone("", 13*3600)), tt.days)
		n, got := p.Deleted, slices.Sorted(maps.Keys(in.files))
		if slices.Sort(want); err != nil || n != len(strings.Fields(tt.deleted)) || !slices.Equal(got, want) {
			t.Errorf("%d days: deleted %d (%v), and kept %q, want %q", tt.days, n, err, got, want)
		}
	}
}

func TestSplitName(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := errors.Join(os.Mkdir("dir", 0o700), os.WriteFile("dir/renamed", nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	name := nameAt(noon, true)
	for location, want := range map[string][2]string{"dir": {"dir", ""}, name: {".", name},
		filepath.Join("dir", "renamed"): {"dir/", "renamed"}, "s3://b/f": {"s3://b/f", ""},
		"s3://b/" + name: {"s3://b/", name}, "dir/missing.gz": {"dir/", "missing.gz"}} {
		if where, name := SplitName(location); [2]string{where, name} != want {
			t.Errorf("SplitName(%q) = %q, %q, want %q", location, where, name, want)
		}
	}
}

func TestMemoryDoesNotGrowWithTheKeys(t *testing.T) {
	const keys, keySize = 20_000, 1000
	live := func() int64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return int64(stats.HeapAlloc)
	}
	before, in := live(), newMemory()
	check := func(step string) {
		if grown := live() - before; grown > keys*keySize/4 {
			t.Errorf("%s %d bytes of keys takes %d bytes", step, keys*keySize, grown)
		}
	}
	draft, err := NewDraft(nil)
	if err != nil {
		t.Fatal(err)
	}
	defer draft.Close()
	for i := range keys {
		if err := draft.Add(fmt.Appendf(nil, `{"key":"%0*d","value":""}`+"\n", keySize, i)); err != nil {
			t.Fatal(err)
		}
	}
	check("writing")
	name, err := draft.Publish(t.Context(), in, Manifest{Time: noon})
	if err != nil {
		t.Fatal(err)
	}
	seen := 0
	if _, err := Check(t.Context(), Source{Place: in, Name: name}, func(record.Record) {
		if seen++; seen == keys {
			check("reading")
		}
	}); err != nil || seen != keys {
		t.Errorf("Check has seen %d keys: %v", seen, err)
	}
}

// Whatever passes the check can be read again to its end, so no restore stops halfway for its file.
func FuzzFetch(f *testing.F) {
	f.Add(twoKeys)
	f.Add(`[{"key":"a","flags":0,"value":"YQ=="}]`)
	f.Fuzz(func(t *testing.T, text string) {
		_, _ = restore(t, sourceOf(zip(text)), func() {})
	})
}

// Base64 of random bytes has no repeats, but Huffman coding still shrinks it by a quarter.
func TestLargeBinaryValuesAreCompressed(t *testing.T) {
	value := make([]byte, 300<<10)
	_, _ = rand.NewChaCha8([32]byte{}).Read(value) // it never fails
	draft, err := NewDraft(nil)
	if err != nil {
		t.Fatal(err)
	}
	defer draft.Close()
	if err := draft.Add(fmt.Appendf(nil, `{"key":"k","value":"-%s"}`+"\n", base64.StdEncoding.EncodeToString(value))); err != nil {
		t.Fatal(err)
	}
	in := newMemory()
	name, err := draft.Publish(t.Context(), in, Manifest{Time: noon})
	if size := len(in.files[name]); err != nil || size > len(value)*105/100 {
		t.Errorf("the backup has %d bytes (%v), want about the value's %d", size, err, len(value))
	}
}
