package jsonstore

import (
	"bytes"
	"encoding/json"
	"strings"
	"time"

	"ringkv/node/store/disk"
)

// A pastFile is a segment that compaction has replaced, or copies from other nodes.
type pastFile struct {
	name string
	at   time.Time
	made time.Time // see header
	size int64
	// seen is the uptime at which this process found or made the file. It ages a file whose at is
	// years in the future, since a clock was once so far ahead.
	seen time.Duration
}

// pastOf returns the file with that name, if it is one of the past.
func pastOf(name string) (f pastFile, ok bool) {
	rest, ours := strings.CutPrefix(name, pastPrefix)
	if !ours || len(rest) < len(pastForm) {
		return f, false
	}
	at, err := time.Parse(pastForm, rest[:len(pastForm)])
	return pastFile{name: name, at: at}, err == nil && strings.HasSuffix(name, ".jsonl")
}

// ident returns header.ID of the segment that the file was.
func (f pastFile) ident() string {
	name := strings.TrimSuffix(f.name, ".jsonl")
	return name[strings.LastIndexByte(name, '-')+1:]
}

// inspect finds out how large a file is, and when it was made. If it can't, both are zero.
func (f *pastFile) inspect(d disk.Disk) {
	opened, err := d.Open(f.name)
	if err != nil {
		return
	}
	defer func() { _ = opened.Close() }()
	f.size, _ = opened.Size()
	first, _ := newLines(opened, 0, min(f.size, headerLimit)).next()
	raw := bytes.TrimSuffix(first.raw, []byte{'\n'})
	var h header
	if isWhole(raw) && json.Unmarshal(raw, &h) == nil {
		f.made, _ = time.Parse(madeForm, h.Made)
	}
}
