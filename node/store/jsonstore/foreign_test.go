package jsonstore

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"testing"

	"ringkv/node/store"
	"ringkv/node/store/disk/faulty"
	"ringkv/node/store/jsonstore/internal/jsonl"
)

// A later version may write lines that this one doesn't know. They aren't damage: the store doesn't
// open, and leaves every file as it is.
func TestALineOfAnotherVersionIsNoDamage(t *testing.T) {
	whole, r, _ := filled(t, false)
	for _, c := range []struct {
		what    string
		instead string // of what stands in a line
		of      string
	}{
		{what: "a member more before the place", of: `,"batch":[`, instead: `,"new":1,"batch":[`},
		{what: "a member more behind the place", of: `,"head_crc"`, instead: `,"new":1,"head_crc"`},
		{what: "a member more before the value", of: `,"value":"`, instead: `,"new":1,"value":"`},
		{what: "a member more behind the value", of: `","crc"`, instead: `","new":"1","crc"`},
		{what: "a member more behind the state", of: `},"crc"`, instead: `},"new":1,"crc"`},
		{what: "a renamed member", of: `,"version":`, instead: `,"revision":`},
		{what: "a renamed value", of: `,"value":"`, instead: `,"content":"`},
		{what: "a slot that isn't there", of: `{"slot":`, instead: `{"slot":99`},
		{what: "a renamed seal", of: `{"sealed":true`, instead: `{"full":true`},
	} {
		for _, name := range names(t, whole) {
			if !strings.HasPrefix(name, "segment-") {
				continue
			}
			lines := bytes.SplitAfter(whole.Bytes(name), []byte{'\n'})
			for _, at := range []int{1, len(lines) / 2, len(lines) - 2} {
				sealed := bytes.HasPrefix(lines[at], []byte(`{"sealed"`)) // may have further members
				if at < 1 || (sealed && c.of == `","crc"`) || !bytes.Contains(lines[at], []byte(c.of)) {
					continue
				}
				changed := bytes.Replace(lines[at], []byte(c.of), []byte(c.instead), 1)
				d := whole.Clone()
				d.Put(name, bytes.Join([][]byte{bytes.Join(lines[:at], nil), resealed(changed),
					bytes.Join(lines[at+1:], nil)}, nil))
				expectUntouched(t, d, r.options, fmt.Sprintf("%s in line %d of %s", c.what, at, name))
			}
		}
	}
}

func TestAHeaderOfAnotherVersionIsNoDamage(t *testing.T) {
	whole, r, _ := filled(t, false)
	name := segmentName(1)
	raw, rest, _ := bytes.Cut(whole.Bytes(name), []byte{'\n'})
	for old, other := range map[string]string{
		`"format":6`: `"format":"five"`, `"ringkv":"segment"`: `"ringkv":"part"`,
	} {
		d := whole.Clone()
		header := resealed(append(bytes.Replace(raw, []byte(old), []byte(other), 1), '\n'))
		d.Put(name, append(header, rest...))
		expectUntouched(t, d, r.options, other)
	}
}

// Damage elsewhere is no reason to set aside what another version wrote.
func TestDamageBesideAnotherVersion(t *testing.T) {
	whole, r, _ := filled(t, false)
	segments := slices.DeleteFunc(names(t, whole),
		func(n string) bool { return !strings.HasPrefix(n, "segment-") })
	last := segments[len(segments)-1]
	known := whole.Bytes(last)
	firstLine, lines, _ := bytes.Cut(known, []byte{'\n'})
	line := jsonl.EncodeMeta(map[string]int{"lease": 1})
	for what, text := range map[string][]byte{
		"a line":   slices.Concat(firstLine, []byte{'\n'}, line, lines),
		"a header": withHeader(t, known, func(h *jsonl.Header) { h.Format = jsonl.Format + 1 }),
	} {
		d := whole.Clone()
		d.Put(last, text)
		first := bytes.Clone(d.Bytes(segments[0]))
		first[bytes.IndexByte(first, '\n')+3] ^= 1
		d.Put(segments[0], first)
		expectUntouched(t, d, r.options, what)
		first[0] ^= 1 // its header, too
		d.Put(segments[0], first)
		expectUntouched(t, d, r.options, what)
	}
}

// resealed returns a line with the checksums that belong to it now.
func resealed(line []byte) []byte {
	sum := func(b []byte) []byte {
		return fmt.Appendf(nil, "%08x", crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)))
	}
	out := bytes.Clone(line)
	if before, after, ok := bytes.Cut(out, []byte(`,"head_crc":"`)); ok {
		copy(after, sum(before))
	}
	at := len(out) - 1 - len(`,"crc":"01234567"}`)
	copy(out[at+len(`,"crc":"`):], sum(out[:at]))
	return out
}

func expectUntouched(t *testing.T, d *faulty.Disk, options Options, why string) {
	t.Helper()
	before := d.Clone()
	if _, err := Open(d, options); !errors.Is(err, store.ErrFormat) {
		t.Errorf("%s: Open: %v, want %v", why, err, store.ErrFormat)
	}
	if got, want := names(t, d), names(t, before); fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("%s: the files are %v, before %v", why, got, want)
	}
	for _, name := range names(t, before) {
		if !bytes.Equal(d.Bytes(name), before.Bytes(name)) {
			t.Errorf("%s: %s was changed", why, name)
		}
	}
}

// With a hint, Open doesn't look at each line. Then the value of a later version isn't damage either:
// nobody may repair it.
func TestAValueOfAnotherVersionIsNoDamage(t *testing.T) {
	d, r, _ := filled(t, true)
	for _, name := range names(t, d) {
		if !strings.HasPrefix(name, "segment-") {
			continue
		}
		lines := bytes.SplitAfter(d.Bytes(name), []byte{'\n'})
		for i, line := range lines {
			if i < len(lines)-2 && bytes.Contains(line, []byte(`,"value":"`)) { // Open reads the last one
				lines[i] = resealed(bytes.Replace(line, []byte(`,"value":"`), []byte(`,"worth":"`), 1))
			}
		}
		d.Put(name, bytes.Join(lines, nil))
	}
	s, err := Open(d, r.options)
	if err != nil {
		t.Fatal(err)
	}
	refused := 0
	for key := range r.acked.records {
		if _, _, err := s.Get(key); errors.Is(err, store.ErrFormat) {
			refused++
		} else if errors.Is(err, store.ErrCorrupt) {
			t.Errorf("%q counts as damaged: %v", key, err)
		}
	}
	if refused == 0 || s.Stats().Damaged > 0 {
		t.Errorf("%d values are refused, and %d damaged, want some and none", refused, s.Stats().Damaged)
	}
	if err := s.segments.close(); err != nil {
		t.Error(err)
	}
}
