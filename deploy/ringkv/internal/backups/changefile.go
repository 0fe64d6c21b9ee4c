package backups

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"
	"time"

	"filippo.io/age"
	"github.com/klauspost/compress/gzip"

	"ringkv/deploy/ringkv/internal/blobstore"
	"ringkv/deploy/ringkv/internal/input"
	"ringkv/gateway/formats/keyfile"
	"ringkv/hashring/protocol/record"
)

// This file has the format of a change file, which holds the changes between two backups:
//
//	changes-FROM-TO.log.gz    the label, unencrypted: interval, cluster, checksum of the file before
//	                          a header line, which repeats the label
//	                          the lines of /log/?since=…&changed&values
//
// A changed key that had a value at the start of the log begins with that value, marked "initial". So a file can both
// redo and undo its changes.
//
// An interim file, changes-FROM-TO.interim.log.gz, has the same format. It is saved between two backups, and the change
// file of the next backup replaces it.

const (
	changesPrefix, changesSuffix = "changes-", ".log.gz" // no pattern for backups matches these, and ls lists them first
	changesTimeLayout            = "20060102T150405Z"
	changesLabelName             = "ringkv-changes"
	changesSubfield              = "RC"
	interimMark                  = ".interim" // precedes changesSuffix
	// changesFormat 2 has added the header's Folders and Released, the keys of moved folders, and the label's HasLateWrites.
	changesFormat = 2
	// maxLabelBytes bounds the read of a label. Each post-quantum recipient takes 1.6 KB of age's header.
	maxLabelBytes = 4 << 20
)

// A changeFile is a change file as a place lists it. It has the changes after from, up to and including to.
type changeFile struct {
	name      string
	from, to  time.Time
	isInterim bool
}

func newChangeFile(from, to time.Time, isInterim, isEncrypted bool) changeFile {
	name := changesPrefix + from.UTC().Format(changesTimeLayout) + "-" + to.UTC().Format(changesTimeLayout)
	if isInterim {
		name += interimMark
	}
	name += changesSuffix
	if isEncrypted {
		name += encryptedSuffix
	}
	return changeFile{name, from, to, isInterim}
}

// parseChangeFile returns the interval in a name. ok is false for the name of any other file.
func parseChangeFile(name string) (f changeFile, ok bool) {
	plain, isEncrypted := strings.CutSuffix(name, encryptedSuffix)
	times, isInterim := strings.CutSuffix(strings.TrimSuffix(plain, changesSuffix), interimMark)
	first, last, _ := strings.Cut(strings.TrimPrefix(times, changesPrefix), "-")
	from, fromErr := time.Parse(changesTimeLayout, first)
	to, toErr := time.Parse(changesTimeLayout, last)
	f = newChangeFile(from, to, isInterim, isEncrypted)
	return f, fromErr == nil && toErr == nil && f.name == name && from.Before(to)
}

// touches reports whether a time lies in the file's interval, or is its start.
func (f changeFile) touches(t time.Time) bool { return !f.from.After(t) && !f.to.Before(t) }

// IsChangeFile reports whether a file has the name of a change file.
func IsChangeFile(name string) bool {
	_, ok := parseChangeFile(name)
	return ok
}

// A FileSum identifies the bytes of a stored file. It is zero for no file.
type FileSum struct {
	Name   string `json:"name"`
	SHA256 string `json:"sha256"` // as sha256sum prints it
}

// A changeLabel is what can be known of a change file without a private key.
type changeLabel struct {
	Format      int       `json:"format"`
	Cluster     uint32    `json:"cluster"`
	FirstBackup int64     `json:"first_backup"`
	From        time.Time `json:"from"`
	To          time.Time `json:"to"`
	// Since is where the file's log begins, which is a little before From: see settleTime.
	Since    time.Time `json:"since"`
	Previous FileSum   `json:"previous,omitzero"`
	// GapFrom is the end of the file or backup before, if the nodes' history didn't reach back to it.
	GapFrom time.Time `json:"gap_from,omitzero"`
	// Digest is that of the keys at To. An interim file has none.
	Digest []byte `json:"digest,omitempty"`
	// Scope is a hash of the folders' owners and of the excluded folders. Files with the same Scope are about the same keys.
	Scope uint32 `json:"scope"`
	// HasLateWrites says that the file also has changes from before Since: see digest.go.
	HasLateWrites bool `json:"has_late_writes,omitempty"`
}

// mayHaveLateWrites is HasLateWrites for a label of any format.
func (l changeLabel) mayHaveLateWrites() bool { return l.HasLateWrites || l.Format == 1 }

func (l changeLabel) origin() origin { return origin{l.Cluster, l.FirstBackup} }

// A changeHeader is the first line of a change file. Unlike the label, it is encrypted, and gzip's checksum covers it.
type changeHeader struct {
	Label    json.RawMessage `json:"label"`
	Excluded Folders         `json:"excluded,omitempty"`
	// Folders is like Manifest.Folders, as of the file's end.
	Folders json.RawMessage `json:"folders,omitempty"`
	// Released has the folders that have gone back to Consul in the file's last second. Folders still gives them to ringkv, and
	// the file has all their keys.
	Released Folders `json:"released,omitempty"`
}

// Folders are names that end in a slash.
type Folders []string

// Contain reports whether a key, or a whole folder, is in one of the folders.
func (f Folders) Contain(name string) bool {
	return slices.ContainsFunc(f, func(folder string) bool { return strings.HasPrefix(name, folder) })
}

// overlapping returns the folders that may have keys with a prefix.
func (f Folders) overlapping(prefix string) Folders {
	return slices.DeleteFunc(slices.Clone(f), func(folder string) bool {
		return !strings.HasPrefix(folder, prefix) && !strings.HasPrefix(prefix, folder)
	})
}

func (f Folders) union(other Folders) Folders {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(f, other))))
}

// initialMark ends the line of a value that a key had at the start of a log.
const initialMark = `,"initial":true}` + "\n"

// A loggedChange has the members of a line of /log/ that this package needs. The files keep the whole line.
type loggedChange struct {
	Key            string
	Change         string
	Version, Known record.Version
	keyfile.Holder
	Value       *string
	ValueBase64 []byte `json:"value_base64"`
	Type        string
	TypeBase64  []byte `json:"type_base64"`
	Flags       uint64
	Expires     int64
	Initial     bool
	// Unsettled says that the change counts only if the next file has it, too: see link.each. No file has this member.
	Unsettled bool `json:",omitzero"`

	Withheld      bool
	ByUnavailable bool `json:"by_unavailable"`
}

func parseChange(line []byte) (c loggedChange, err error) {
	if err = json.Unmarshal(line, &c); err != nil {
		return c, err
	}
	if c.Key == "" || c.Version.IsZero() || !bytes.HasSuffix(line, []byte("}\n")) {
		return c, errors.New("it is no line of a log")
	}
	return c, nil
}

func (c loggedChange) isDeletion() bool { return c.Change == "delete" || c.Change == "expire" }

// lacksValue reports whether the change stored a value that the nodes had erased, dropped or lost before it was saved.
func (c loggedChange) lacksValue() bool {
	return !c.isDeletion() && c.Value == nil && c.ValueBase64 == nil
}

// known returns the version that an export has for the value.
func (c loggedChange) known() record.Version { return cmp.Or(c.Known, c.Version) }

func (c loggedChange) record() record.Record {
	rec := record.Record{Key: c.Key, Version: c.known(), Value: c.ValueBase64, Type: c.Type + string(c.TypeBase64),
		Flags: c.Flags, Expires: c.Expires}
	if c.Value != nil {
		rec.Value = []byte(*c.Value)
	}
	return rec
}

// A labelFinder is an age.Identity that decrypts nothing, and keeps the label of a change file.
type labelFinder struct{ text []byte }

// Unwrap implements age.Identity.
func (f *labelFinder) Unwrap(stanzas []*age.Stanza) ([]byte, error) {
	for _, s := range stanzas {
		if s.Type == changesLabelName {
			f.text = s.Body
		}
	}
	return nil, age.ErrIncorrectIdentity
}

// findLabel returns the label at the start of a file, nil if it has none. It may read beyond the label.
func findLabel(file io.Reader) []byte {
	in := bufio.NewReader(io.LimitReader(file, maxLabelBytes))
	if start, _ := in.Peek(len(ageMagic)); string(start) == ageMagic {
		var found labelFinder
		_, _ = age.Decrypt(in, &found) // always fails
		return found.text
	}
	zipped, err := gzip.NewReader(in)
	if err != nil || len(zipped.Extra) < subfieldHeader || !bytes.HasPrefix(zipped.Extra, []byte(changesSubfield)) {
		return nil
	}
	return zipped.Extra[subfieldHeader:]
}

func (f changeFile) parseLabel(text []byte) (l changeLabel, _ error) {
	switch {
	case json.Unmarshal(text, &l) != nil:
		return l, errors.New("it has no label")
	case l.Format < 1 || l.Format > changesFormat:
		return l, fmt.Errorf("its label has the format %d. If a later release has written it, use that release's ringkv", l.Format)
	case !l.From.Equal(f.from) || !l.To.Equal(f.to):
		return l, errors.New("its label has another interval than its name")
	}
	return l, nil
}

// An alteredError says that a change file isn't what ringkv backup has written.
type alteredError struct{ damageError }

func (e *alteredError) Error() string {
	return fmt.Sprintf("%s in %s is corrupt or was altered: %s", e.Name, e.Place, e.cause())
}

// read calls parse with the bytes of the file, and tells a failure of the place from damage.
func (f changeFile) read(ctx context.Context, in blobstore.Place, parse func(io.Reader) error) error {
	from := Source{Place: in, Name: f.name}
	stored, _, err := in.Get(ctx, f.name)
	if err != nil {
		return &readError{from, err}
	}
	defer stored.Close()
	file := &trackedReader{ctx: ctx, in: stored}
	switch err := parse(file); {
	case file.err != nil:
		return &readError{from, file.err}
	case err != nil:
		return &alteredError{damageError{from, err}}
	}
	return nil
}

func (f changeFile) readLabel(ctx context.Context, in blobstore.Place) (l changeLabel, err error) {
	err = f.read(ctx, in, func(file io.Reader) (err error) {
		l, err = f.parseLabel(findLabel(file))
		return err
	})
	return l, err
}

// checksum reads the file's content, and returns its checksum.
func (f changeFile) checksum(content io.Reader) (FileSum, error) {
	digest := sha256.New()
	_, err := io.Copy(digest, content)
	return FileSum{f.name, hex.EncodeToString(digest.Sum(nil))}, err
}

// isInaccessible reports whether a read would fail each time, although the file may be whole. That is so for an object in an
// archive tier of S3, a file of another user, and one that was deleted since it was listed.
func isInaccessible(err error) bool {
	return errors.Is(err, fs.ErrPermission) || errors.Is(err, fs.ErrNotExist)
}

// parse reads the lines of a change file, and returns its header once its checksums have held. A line is valid only
// during the call of do.
func (f changeFile) parse(file *io.SectionReader, keys Identities, do func(loggedChange, []byte) error) (h changeHeader, _ error) {
	label := findLabel(io.NewSectionReader(file, 0, file.Size()))
	if _, err := f.parseLabel(label); err != nil {
		return h, err
	}
	zipped, err := keys.decrypt(io.NewSectionReader(file, 0, file.Size()))
	if err != nil {
		return h, err
	}
	text, err := gzip.NewReader(zipped)
	if err != nil {
		return h, err
	}
	lines := bufio.NewScanner(text)
	lines.Buffer(make([]byte, 64<<10), input.MaxLine)
	if !lines.Scan() || json.Unmarshal(lines.Bytes(), &h) != nil || !bytes.Equal(h.Label, label) {
		return h, cmp.Or(lines.Err(), errors.New("its label differs from its first line"))
	}
	var line []byte
	for n := 2; lines.Scan(); n++ {
		line = append(append(line[:0], lines.Bytes()...), '\n')
		c, err := parseChange(line)
		if err != nil {
			return h, cmp.Or(lines.Err(), fmt.Errorf("line %d: %w", n, err))
		}
		if err := do(c, line); err != nil {
			return h, err
		}
	}
	return h, lines.Err()
}
