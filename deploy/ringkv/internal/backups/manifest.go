package backups

import (
	"bufio"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/klauspost/compress/gzip"
)

// A Manifest is what a backup knows about itself. Backups of release 0.4 have none.
//
// It follows the keys, in the Extra fields of empty gzip members. So zcat sees only the keys.
type Manifest struct {
	Cluster      string    `json:"cluster,omitempty"`
	Time         time.Time `json:"time"`
	NotOneMoment string    `json:"not_one_moment,omitempty"` // the reason
	Keys         int       `json:"keys"`
	InConsul     string    `json:"in_consul,omitempty"` // names the folders that it leaves out
	// Folders is that member of the cluster's table of folders, if it has one.
	Folders json.RawMessage `json:"folders,omitempty"`
	// Shadowed matches the keys whose values in the backup aren't those that clients saw. Only releases up to 0.13 wrote it.
	Shadowed Pins `json:"consul_keys,omitempty"`
	// FirstBackup is the time of the cluster's first backup, in any place. It is zero if release 0.4 made that backup.
	FirstBackup time.Time `json:"first_backup,omitzero"`
	// Changes is the change file that ends at Time. It is zero if the backup has saved none.
	Changes FileSum `json:"changes,omitzero"`
}

// Pins are stored entries of -consul-keys, a flag of releases up to 0.13: prefixes such as locks/, or suffixes such as
// */.lock. Consul served the matching keys, and shadowed whatever ringkv had under their names.
type Pins []string

// Match reports whether some entry matches key.
func (p Pins) Match(key string) bool {
	return slices.ContainsFunc(p, func(pin string) bool {
		suffix, isSuffix := strings.CutPrefix(pin, "*")
		return (isSuffix && strings.HasSuffix(key, suffix)) || strings.HasPrefix(key, pin)
	})
}

const (
	// hasManifest is the comment of the first member, so that a file can't lose its last members unnoticed.
	hasManifest = "ringkv backup with manifest"
	// headerWithoutManifest begins each backup of release 0.4. Other programs add a name, a
	// time, their level or their system.
	headerWithoutManifest = "\x1f\x8b\x08\x00\x00\x00\x00\x00\x00\xff"
	// A subfield of Extra has two letters, a length of two bytes, and its data.
	subfieldID, subfieldHeader, maxSubfield = "RK", 4, 60_000
	maxManifest                             = 4 << 20
)

func subfield(id string, data []byte) []byte {
	return append(append([]byte(id), byte(len(data)), byte(len(data)>>8)), data...)
}

// writeTo appends the members. gzip has no checksum for headers, so the JSON is followed by its SHA-256.
func (m Manifest) writeTo(out io.Writer) error {
	text, err := json.Marshal(m)
	if err != nil {
		return err
	}
	sum := sha256.Sum256(text)
	for part := range slices.Chunk(append(text, sum[:]...), maxSubfield) {
		member := gzip.NewWriter(out)
		member.Extra = subfield(subfieldID, part)
		if err := member.Close(); err != nil {
			return err
		}
	}
	return nil
}

// A members reads the text of all gzip members of a file, and collects the manifest on the way.
type members struct {
	file     *bufio.Reader
	zipped   *gzip.Reader
	promised bool
	foreign  bool // the first header is not one that ringkv backup has ever written
	extra    []byte
}

func newMembers(file io.Reader) (m *members, err error) {
	m = &members{file: bufio.NewReaderSize(file, bufferSize)}
	start, _ := m.file.Peek(len(headerWithoutManifest)) // the next read fails again
	predatesManifest := string(start) == headerWithoutManifest
	if m.zipped, err = gzip.NewReader(m.file); err != nil {
		return nil, err
	}
	m.zipped.Multistream(false)
	m.promised = m.zipped.Comment == hasManifest
	m.foreign = !m.promised && !predatesManifest
	return m, nil
}

func (m *members) Read(p []byte) (int, error) {
	for {
		if n, err := m.zipped.Read(p); err != io.EOF {
			return n, err
		} else if n > 0 {
			return n, nil
		}
		if err := m.zipped.Reset(m.file); err != nil { // io.EOF after the last member
			return 0, err
		}
		m.zipped.Multistream(false)
		if extra := m.zipped.Extra; len(extra) > subfieldHeader && string(extra[:2]) == subfieldID {
			if m.extra = append(m.extra, extra[subfieldHeader:]...); len(m.extra) > maxManifest {
				return 0, errBadManifest
			}
		}
	}
}

// ManifestOf returns the manifest of a file with so many keys. It is zero unless the file is one whole backup.
func ManifestOf(file io.Reader, keys int) (found Manifest) {
	text, err := newMembers(file)
	if err != nil || !text.promised {
		return found
	}
	if _, err := io.Copy(io.Discard, text); err == nil {
		found, _ = text.manifest(keys)
	}
	return found
}

var errBadManifest = errors.New("its description is missing or wrong")

// manifest returns the manifest once all keys are read. It is zero if the backup has none.
func (m *members) manifest(keys int) (found Manifest, err error) {
	if !m.promised && m.extra == nil {
		return found, nil
	}
	end := len(m.extra) - sha256.Size
	if end < 0 || sha256.Sum256(m.extra[:end]) != [sha256.Size]byte(m.extra[end:]) ||
		json.Unmarshal(m.extra[:end], &found) != nil || found.Keys != keys {
		return Manifest{}, errBadManifest
	}
	return found, nil
}
