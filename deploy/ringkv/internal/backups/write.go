// Package backups writes, verifies, reads and prunes the files of `ringkv backup`:
//
//	lines of an export ──► gzip ──► age ──► TMPDIR ──► place ──► read back
//
// It doesn't talk to a cluster, and its memory doesn't grow with the number of keys. Start reading at
// Draft, then Check.
package backups

import (
	"bufio"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"
	"time"

	"github.com/klauspost/compress/gzip"

	"ringkv/deploy/ringkv/internal/blobstore"
	"ringkv/deploy/ringkv/internal/input"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/formats/keyfile"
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
	file             output.TempBuffer
	lines            *bufio.Writer
	finish           []func() error // flushes the layers, from the lines down to the file
	about            Manifest
	textSum, fileSum hash.Hash
	stanza           labelStanza
	ownKey           Identities // nil if the backup is not encrypted
	keys             int
	label            label // zero until Publish has finished the file
}

// NewDraft begins a backup. The caller closes it.
func NewDraft(to Recipients) (*Draft, error) {
	d := &Draft{textSum: sha256.New(), fileSum: sha256.New()}
	var out io.Writer = &d.file
	if len(to) > 0 {
		encrypted, ownKey, err := to.encrypt(out, &d.stanza)
		if err != nil {
			d.Close()
			return nil, fmt.Errorf("encrypt: %w", err)
		}
		out, d.ownKey, d.finish = encrypted, ownKey, []func() error{encrypted.Close}
	}
	zipped, _ := gzip.NewWriterLevel(out, gzipLevel) // it only fails for an invalid level
	if zipped.Comment = hasManifest; len(to) == 0 {
		zipped.Extra = label{}.gzipExtra()
	}
	d.lines = bufio.NewWriterSize(io.MultiWriter(zipped, d.textSum), bufferSize)
	d.finish = append([]func() error{d.lines.Flush, zipped.Close, func() error { return d.about.writeTo(out) }},
		d.finish...)
	return d, nil
}

// Add takes a line of an export. It rejects one that no restore could read.
func (d *Draft) Add(line []byte) error {
	if _, err := keyfile.ParseLine(line); err != nil {
		return fmt.Errorf("the gateway's response can't be read: %w", err)
	}
	d.keys++
	_, err := d.lines.Write(output.EscapeJSON(line, d.lines))
	return err
}

// Keys returns the number of keys in the backup.
func (d *Draft) Keys() int { return d.keys }

// Close removes the temporary file.
func (d *Draft) Close() { d.file.Close() }

// Publish stores the backup under the name for the manifest's time, and proves that the place returns it unchanged.
// If the place has a backup of that second, the error is fs.ErrExist.
func (d *Draft) Publish(ctx context.Context, in blobstore.Place, about Manifest) (name string, err error) {
	if d.keys == 0 {
		return "", errors.New("the cluster has no keys, and an empty backup must not become the newest: " +
			"is this the right gateway?")
	}
	d.about, d.about.Keys = about, d.keys
	for _, flush := range d.finish {
		if err := flush(); err != nil {
			return "", err
		}
	}
	file, err := d.file.Reader()
	size := file.Size()
	if err == nil {
		d.label = label{originOf(about), d.keys, size}
		err = d.setLabel(ctx, file, d.label)
	}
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
	if damage, ok := errors.AsType[*damageError](err); ok {
		outcome = damage.cause() + ". " + outcome
	} else {
		outcome = "its checksum is another. " + outcome
	}
	return fmt.Errorf("%s, read back from %s, differs from what was sent: %s", name, in, outcome)
}

func sum(h hash.Hash) [sha256.Size]byte { return [sha256.Size]byte(h.Sum(nil)) }
