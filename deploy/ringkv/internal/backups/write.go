// Package backups writes, verifies, reads and prunes the files of `ringkv backup`:
//
//	lines of an export ──► gzip ──► age ──► TMPDIR ──► place ──► read back
//
// Beside the backups, change files have the log of the time between them. The package doesn't talk to a cluster, and its
// memory doesn't grow with the number of keys or changes. Start reading at Draft and Check, then Draft.DraftChanges and FetchAt.
package backups

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"
	"time"

	"ringkv/deploy/ringkv/internal/blobstore"
	"ringkv/deploy/ringkv/internal/input"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/formats/keyfile"
	"ringkv/hashring/protocol/record"
)

const (
	bufferSize = 256 << 10
	// gzipLevel is the lowest level that also compresses text without repeats, such as a large value in base64.
	gzipLevel = 7
	// removeTimeout limits the removal of a bad backup, which goes on after an interrupt.
	removeTimeout = 30 * time.Second
)

// A Draft is a backup that is being written to a temporary file, which never holds plain text of an
// encrypted backup.
type Draft struct {
	packer
	fileSum hash.Hash
	stanza  labelStanza
	keys    int
	label   label // zero until Publish has finished the file

	// These are for DraftChanges.
	recipients Recipients
	excluded   Folders
	time       record.Version
	digest     digest
}

// NewDraft begins a backup. The caller closes it.
func NewDraft(to Recipients) (*Draft, error) {
	d := &Draft{fileSum: sha256.New(), recipients: to}
	if err := d.begin(to, &d.stanza, label{}.gzipExtra()); err != nil {
		return nil, err
	}
	d.zipped.Comment = hasManifest
	return d, nil
}

// ExpectChanges prepares for DraftChanges, before the first Add. at is the time of the keys. The changes of the excluded
// folders won't be saved.
func (d *Draft) ExpectChanges(at time.Time, excluded Folders) {
	d.time, d.excluded = record.At(at), excluded
}

// Add takes a line of an export. It rejects one that no restore could read.
func (d *Draft) Add(line []byte) error {
	rec, err := keyfile.ParseLine(line)
	if err != nil {
		return fmt.Errorf("the gateway's response can't be read: %w", err)
	}
	if !rec.Version.After(d.time) && !d.excluded.Contain(rec.Key) {
		d.digest.toggle(rec.Key, rec.Version)
	}
	d.keys++
	_, err = d.lines.Write(output.EscapeJSON(line, d.lines))
	return err
}

// Keys returns the number of keys in the backup.
func (d *Draft) Keys() int { return d.keys }

// Publish stores the backup under the name for the manifest's time, and proves that the place returns it unchanged.
// If the place has a backup of that second, the error is fs.ErrExist.
func (d *Draft) Publish(ctx context.Context, in blobstore.Place, about Manifest) (name string, err error) {
	if d.keys == 0 {
		return "", errors.New("the cluster has no keys, and an empty backup must not become the newest: " +
			"is this the right gateway?")
	}
	about.Keys = d.keys
	file, err := d.finish(&about)
	if err != nil {
		return "", err
	}
	size := file.Size()
	d.label = label{originOf(about), d.keys, size}
	err = d.setLabel(ctx, file, d.label)
	if err == nil {
		summing := output.Begin(ctx, output.Phase{Name: "computing the checksum", Size: size})
		_, err = io.Copy(d.fileSum, input.Track(ctx, file, size, summing))
		summing.Finish()
	}
	if ctx.Err() != nil {
		return "", context.Cause(ctx)
	} else if err != nil {
		return "", err
	}
	name = nameAt(about.Time, d.ownKey != nil)
	progress := output.Begin(ctx, output.Phase{Name: "storing the backup", Size: size})
	err = in.Put(ctx, name, input.Track(ctx, file, size, progress))
	progress.Finish()
	if err != nil {
		return "", fmt.Errorf("store %s in %s: %w", name, in, err)
	}
	return name, d.readBack(ctx, in, name)
}

// setLabel replaces the empty label with which the file has begun.
func (d *Draft) setLabel(ctx context.Context, file io.ReaderAt, l label) error {
	if d.ownKey == nil {
		return d.file.Overwrite(l.gzipExtra(), gzipExtraOffset)
	}
	header, err := d.stanza.header(input.Track(ctx, file, l.size, nil), l)
	if err == nil {
		err = d.file.Overwrite(header, 0)
	}
	return err
}

// readBack reads the stored file as a restore does, and removes it if it differs from what was written.
func (d *Draft) readBack(ctx context.Context, in blobstore.Place, name string) error {
	got, err := Check(ctx, Source{Place: in, Name: name, Identities: d.ownKey}, nil)
	if _, unread := errors.AsType[*readError](err); unread {
		return fmt.Errorf("%w. The file may be whole: try it with ringkv restore -check", err)
	} else if err == nil && got.Keys == d.keys && got.textSum == sum(d.textSum) &&
		got.fileSum == sum(d.fileSum) {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), removeTimeout)
	defer cancel()
	outcome := "It was removed: check that storage"
	if err := in.Remove(ctx, name); err != nil {
		outcome = fmt.Sprintf("Remove it, or a restore takes it for the newest backup (%v)", err)
	}
	cause := "its checksum is another"
	if damage, ok := errors.AsType[*damageError](err); ok {
		cause = damage.cause()
	}
	return fmt.Errorf("%s, read back from %s, differs from what was sent: %s. %s", name, in, cause, outcome)
}

func sum(h hash.Hash) [sha256.Size]byte { return [sha256.Size]byte(h.Sum(nil)) }
