package backups

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"

	"ringkv/deploy/ringkv/internal/blobstore"
	"ringkv/deploy/ringkv/internal/input"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/formats/keyfile"
	"ringkv/hashring/protocol/record"
)

// A Source is a backup to be read.
type Source struct {
	Place      blobstore.Place
	Name       string
	Identities Identities
}

// Contents describe a backup that is whole.
type Contents struct {
	Keys  int
	About Manifest // zero for a backup of release 0.4
	// Foreign says that another program has compressed the file. It may be an export that has broken off.
	Foreign          bool
	size             int64 // bytes of the stored file
	textSum, fileSum [sha256.Size]byte
}

// A readError says that a file couldn't be fetched, so nothing is known about its content.
type readError struct {
	Source
	err error
}

func (e *readError) Error() string { return fmt.Sprintf("read %s in %s: %v", e.Name, e.Place, e.err) }

func (e *readError) Unwrap() error { return e.err }

// A damageError says that a file is no whole backup.
type damageError struct {
	Source
	err error
}

func (e *damageError) Error() string {
	return fmt.Sprintf("%s in %s is corrupt: %s. To take another backup, name it as PLACE/NAME",
		e.Name, e.Place, e.cause())
}

// cause is safe to print, though the errors of the parsers may repeat bytes of the file.
func (e *damageError) cause() string {
	return output.Line(fmt.Sprintf("%.200s", e.err))
}

// Check reads a backup to its end, and returns an error unless it is whole. It passes each record to seen,
// unless that is nil.
func Check(ctx context.Context, from Source, seen func(record.Record)) (Contents, error) {
	return check(ctx, from, seen, io.Discard)
}

// check is Check, and copies the file's bytes to keep.
func check(ctx context.Context, from Source, seen func(record.Record), keep io.Writer) (Contents, error) {
	stored, size, err := from.Place.Get(ctx, from.Name)
	if err != nil {
		return Contents{}, &readError{from, err}
	}
	defer stored.Close()
	progress, fileSum := beginCheck(ctx, size), sha256.New()
	file := &trackedReader{ctx: ctx, in: io.TeeReader(stored, io.MultiWriter(fileSum, keep)), progress: progress}
	contents, err := parse(file, from.Identities, func(rec record.Record) {
		progress.Add(1)
		if seen != nil {
			seen(rec)
		}
	})
	progress.Finish()
	switch otherFormat, isOtherFormat := errors.AsType[keyfile.FormatError](err); {
	case file.err != nil:
		return Contents{}, &readError{from, file.err}
	case errors.Is(err, errNoIdentity) || errors.Is(err, errWrongIdentity):
		return Contents{}, fmt.Errorf("%s %w", from.Name, err)
	case errors.Is(err, errExport):
		return Contents{}, fmt.Errorf("%s in %s %w", from.Name, from.Place, err)
	case isOtherFormat:
		return Contents{}, fmt.Errorf("%s in %s is not a backup as ringkv backup writes it: %w", from.Name, from.Place,
			otherFormat)
	case err != nil:
		return Contents{}, &damageError{from, err}
	}
	contents.fileSum, contents.size = sum(fileSum), file.read
	return contents, nil
}

// checkEncrypted compares an encrypted backup with the checksum in its label.
func checkEncrypted(ctx context.Context, from Source) error {
	stored, size, err := from.Place.Get(ctx, from.Name)
	if err != nil {
		return &readError{from, err}
	}
	defer stored.Close()
	file := &trackedReader{ctx: ctx, in: stored, progress: beginCheck(ctx, size)}
	matches := matchesChecksum(file)
	file.progress.Finish()
	if file.err != nil {
		return &readError{from, file.err}
	} else if !matches {
		return &damageError{from, errors.New("its checksum is wrong")}
	}
	return nil
}

// parse reads all keys of a file. The checksum of gzip and the last tag of age come at its very end.
func parse(file io.Reader, keys Identities, seen func(record.Record)) (c Contents, err error) {
	text, err := unpack(file, keys)
	if err != nil {
		return c, err
	}
	textSum, previous := sha256.New(), ""
	for lines := keyfile.NewReader(io.TeeReader(text, textSum), input.MaxLine); ; c.Keys++ {
		rec, err := lines.Next()
		switch {
		case err == io.EOF && c.Keys == 0:
			return c, errors.New("it has no keys")
		case err == io.EOF:
			c.textSum, c.Foreign = sum(textSum), text.foreign
			c.About, err = text.manifest(c.Keys)
			return c, err
		case err != nil:
			return c, fmt.Errorf("line %d: %w", lines.Line(), err)
		case rec.Key <= previous: // so no key is there twice, and a restore may store them in any order
			return c, fmt.Errorf("line %d: the keys are out of order. If the file was edited, use "+
				"ringkv import", lines.Line())
		}
		previous = rec.Key
		seen(rec)
	}
}

// unpack returns the lines of a file. It insists on gzip, whose checksum is all that protects a backup
// that is not encrypted.
func unpack(file io.Reader, keys Identities) (*members, error) {
	zipped, err := keys.decrypt(file)
	if err != nil {
		return nil, err
	}
	if start, err := zipped.Peek(512); err != nil && err != io.EOF {
		return nil, err
	} else if err := checkFormat(start); err != nil {
		return nil, err
	}
	text, err := newMembers(zipped)
	if err == io.EOF {
		err = errors.New("it is empty")
	}
	return text, err
}

var errExport = errors.New("is an export or an unpacked backup, so it has no checksum by which a restore " +
	"could verify it: store its keys with ringkv import")

// checkFormat returns an error if a file begins like one of another kind, so that it isn't called damaged.
func checkFormat(start []byte) error {
	if bytes.HasPrefix(start, []byte("\x1f\x8b")) { // gzip
		return nil
	}
	text, err := keyfile.Unpack(bytes.NewReader(start))
	if _, known := errors.AsType[keyfile.FormatError](err); known {
		return err
	} else if err == nil {
		start, _ = io.ReadAll(text) // from memory
	}
	if start = bytes.TrimSpace(start); bytes.HasPrefix(start, []byte("{")) || bytes.HasPrefix(start, []byte("[")) {
		return errExport
	} else if HasPrivateKey(string(start)) {
		return keyfile.FormatError("it has a private key: name it in -identity, and the backup as PLACE")
	}
	return nil
}
