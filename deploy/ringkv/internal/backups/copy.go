package backups

import (
	"context"
	"encoding/json"
	"io"
	"strings"

	"ringkv/deploy/ringkv/internal/input"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/formats/keyfile"
	"ringkv/hashring/protocol/record"
)

// A Copy is a backup that Fetch has checked, or the keys of a point in time that FetchAt has found. It is in memory or in
// unlinked files, so it can't change between the check and the restore, as the files in the place could.
type Copy struct {
	Contents
	Name string // the backup's file name
	// Excluded are the folders that a point in time leaves out, since their changes weren't saved.
	Excluded Folders
	// AsInBackup are such folders for FetchLatest, which takes their keys from the backup.
	AsInBackup Folders
	// Released are the folders that a point in time leaves out, since they went back to Consul before the only backup that
	// it can go by, or before the changes of that time were saved.
	Released []string
	// HasOtherOwners says that folders have moved between the backup and the point in time. About.Folders is then of that time.
	HasOtherOwners bool
	// Detour says why FetchAt couldn't use its first choice of files. It is nil if it could.
	Detour error
	// ChangedAt counts the selected keys that were changed at exactly the point in time. The Copy has those changes.
	ChangedAt output.SomeKeys

	file      output.TempBuffer
	keys      Identities
	at        record.Version // zero for the backup as it is
	owners    pastOwners
	overrides output.TempBuffer // the JSON of an override for each key that differs from the backup at that time, sorted
}

// Fetch is Check, and keeps the file, still encrypted. The caller closes the Copy, unless there is an error.
func Fetch(ctx context.Context, from Source, seen func(record.Record)) (_ *Copy, err error) {
	c := &Copy{Name: from.Name, keys: from.Identities}
	if c.Contents, err = check(ctx, from, seen, &c.file); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// Close removes the temporary files.
func (c *Copy) Close() {
	c.file.Close()
	c.overrides.Close()
}

// An Entry is a key of a Copy.
type Entry struct {
	record.Record
	// Unknown says why the value of that time isn't known. The record then has only its Key.
	Unknown string
	// IsFuture says that the key has the backup's value whatever the time, since a wrong clock has dated it in the future.
	IsFuture bool
}

// A Reader returns the keys of a Copy in their order.
type Reader struct {
	copy      *Copy
	prefix    string
	backup    *keyfile.Reader
	overrides *json.Decoder

	// These are the next key of each source. They are zero once that key is used, and at the end.
	base     record.Record
	override override
}

// Read returns a reader of the keys with a prefix, which must begin with the prefix that FetchAt was given.
func (c *Copy) Read(ctx context.Context, prefix string) (*Reader, error) {
	file, err := c.file.Reader()
	if err != nil {
		return nil, err
	}
	text, err := unpack(input.Track(ctx, file, c.size, nil), c.keys)
	if err != nil {
		return nil, err
	}
	overrides, err := c.overrides.Reader()
	return &Reader{copy: c, prefix: prefix, backup: keyfile.NewReader(text, input.MaxLine), overrides: json.NewDecoder(overrides)}, err
}

// Line returns the line of the backup that was read last.
func (r *Reader) Line() int { return r.backup.Line() }

// Next returns the next key, or io.EOF after the last one. Its value is valid until the next call.
func (r *Reader) Next() (Entry, error) {
	for {
		base, o, err := r.nextPair()
		if err != nil {
			return Entry{}, err
		}
		key := max(base.Key, o.Key)
		if key == "" || (key > r.prefix && !strings.HasPrefix(key, r.prefix)) {
			return Entry{}, io.EOF
		}
		if e := r.copy.resolve(base, o); e.Key != "" && key >= r.prefix {
			return e, nil
		}
	}
}

// nextPair returns what the two sources have of the next key. Both are zero at the end.
func (r *Reader) nextPair() (base record.Record, o override, err error) {
	if r.base.Key == "" {
		if r.base, err = r.backup.Next(); err != nil && err != io.EOF {
			return base, o, err
		}
	}
	if r.override.Key == "" && r.overrides != nil {
		if err := r.overrides.Decode(&r.override); err == io.EOF {
			r.overrides = nil
		} else if err != nil {
			return base, o, err
		}
	}
	baseKey, overrideKey := r.base.Key, r.override.Key
	if overrideKey == "" || (baseKey != "" && baseKey <= overrideKey) {
		base, r.base = r.base, record.Record{}
	}
	if baseKey == "" || (overrideKey != "" && overrideKey <= baseKey) {
		o, r.override = r.override, override{}
	}
	return base, o, nil
}
