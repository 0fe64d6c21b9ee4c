package backups

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"sync"
	"time"

	"ringkv/deploy/ringkv/internal/output"
	"ringkv/hashring/protocol/record"
)

// This file downloads and verifies the files of a chain. A file that is missing, altered, archived or encrypted for another
// key has an error, and its caller decides whether it needs that file.

const (
	// concurrency is the number of requests to a place that run at once. It hides the latency of S3.
	concurrency = 16
	// maxListings bounds how often a reader starts over because a backup has replaced interim files meanwhile.
	maxListings = 3
)

// errReplaced marks the error of an interim file that was deleted after it was listed.
var errReplaced = errors.New("a backup may have replaced it: try again")

// A witness is a checksum that a file must have. It is zero if nothing vouches for the file.
type witness struct {
	FileSum
	source string // where the checksum comes from
}

// A link is a local copy of a change file, which can't change between its check and its parsing.
type link struct {
	changeFile
	source Source
	label  changeLabel // zero if it can't be read
	header changeHeader
	local  output.TempBuffer
	sum    string // empty if only the label was read
	err    error  // why the file can't be used

	fetched    chan struct{} // is closed once the fields above are set
	isVerified bool
}

func newLink(from Source, f changeFile) *link {
	from.Name = f.name
	return &link{changeFile: f, source: from, fetched: make(chan struct{})}
}

func (l *link) hasLines() bool { return l.err == nil && l.sum != "" }

// fetch reads the label, and the rest of the file if wants says so.
func (l *link) fetch(ctx context.Context, wants func(changeLabel) bool) {
	defer close(l.fetched)
	var writeErr error // is no damage of the file
	l.err = l.read(ctx, l.source.Place, func(file io.Reader) error {
		digest := sha256.New()
		file = io.TeeReader(file, digest)
		label, err := l.parseLabel(findLabel(io.TeeReader(file, &l.local)))
		if err != nil {
			return err
		}
		l.label = label
		if wants(label) {
			_, writeErr = io.Copy(&l.local, file)
			l.sum = hex.EncodeToString(digest.Sum(nil))
		}
		return nil
	})
	l.err = cmp.Or(l.err, writeErr)
	if l.isInterim && errors.Is(l.err, fs.ErrNotExist) {
		l.err = fmt.Errorf("%w: %w", l.err, errReplaced)
	}
	if !l.hasLines() {
		return
	}
	enough := errors.New("the header is read")
	header, err := l.scan(ctx, func(loggedChange, []byte) error { return enough })
	l.header = header
	if err != enough {
		l.err = err
	}
}

// verify compares the file with a witness. Without one, only the file's own checksum, which comes last, can show damage.
func (l *link) verify(ctx context.Context, w witness) {
	switch {
	case l.sum == "":
	case w.Name == l.name && w.SHA256 != l.sum:
		l.err = &alteredError{damageError{l.source, errors.New("its checksum differs from " + w.source)}}
	case w.Name != l.name && l.err == nil:
		_, l.err = l.scan(ctx, func(loggedChange, []byte) error { return nil })
	}
}

// scan calls do with each line of the local copy. A line is valid only during its call.
func (l *link) scan(ctx context.Context, do func(loggedChange, []byte) error) (changeHeader, error) {
	file, err := l.local.Reader()
	if err != nil {
		return changeHeader{}, err
	}
	var doErr error // is no damage of the file
	header, err := l.parse(file, l.source.Identities, func(c loggedChange, line []byte) error {
		doErr = cmp.Or(context.Cause(ctx), do(c, line))
		return doErr
	})
	switch {
	case err == nil || doErr != nil:
		return header, doErr
	case errors.Is(err, errNoIdentity) || errors.Is(err, errWrongIdentity):
		return header, fmt.Errorf("%s %w", l.name, err)
	}
	return header, &alteredError{damageError{l.source, err}}
}

// each is scan. If the log of the next file begins at nextSince, and is read too, that decides which changes the last seconds
// had. But it may lack a value that was erased or dropped meanwhile, so do gets this file's values of that time as Unsettled.
func (l *link) each(ctx context.Context, nextSince time.Time, do func(loggedChange, []byte) error) error {
	_, err := l.scan(ctx, func(c loggedChange, line []byte) error {
		isRepeated := !nextSince.IsZero() && c.Version.After(record.At(nextSince))
		c.Unsettled = isRepeated && !c.Version.After(record.At(l.to))
		if c.Unsettled && (c.isDeletion() || c.lacksValue()) {
			return nil
		}
		return do(c, line)
	})
	return err
}

// A linkReader returns a range of a chain's files in order, and downloads the next ones meanwhile.
type linkReader struct {
	chain *chain
	end   int
	wants func(changeFile, changeLabel) bool // whether the lines of a file are needed; it is called concurrently
	base  *Copy                              // a backup that has been read already; may be nil

	links    map[int]*link
	started  int // the index of the first file whose download hasn't begun
	fetching sync.WaitGroup
}

// eachLink calls do with the files from first to before end, once they are verified. It also passes the time for link.each.
func (r *linkReader) eachLink(ctx context.Context, first int, do func(i int, l *link, nextSince time.Time) error) error {
	ctx, cancel := context.WithCancel(ctx)
	r.links, r.started = map[int]*link{}, first
	defer func() {
		cancel()
		r.fetching.Wait()
		for _, l := range r.links {
			l.local.Close()
		}
	}()
	progress := output.Begin(ctx, output.Phase{Name: "reading the changes", Unit: "file", Total: r.end - first})
	defer progress.Finish()
	for i := first; i < r.end; i++ {
		l := r.verified(ctx, i)
		var nextSince time.Time
		if i+1 < r.end && !r.chain.hasGapBefore(i+1) {
			// A file with another scope may lack the last changes of a folder that has moved.
			if next := r.verified(ctx, i+1); next.hasLines() && next.label.Scope == l.label.Scope {
				nextSince = next.label.Since
			}
		}
		if err := context.Cause(ctx); err != nil {
			return err
		}
		if err := do(i, l, nextSince); err != nil {
			return err
		}
		l.local.Close()
		delete(r.links, i)
		progress.Add(1)
	}
	return nil
}

// fetched waits for the download of file i. The file behind the range is asked only for its label.
func (r *linkReader) fetched(ctx context.Context, i int) *link {
	for ; r.started < min(i+concurrency, r.end+1, len(r.chain.files)); r.started++ {
		l := newLink(r.chain.from, r.chain.files[r.started])
		r.links[r.started] = l
		isInRange := r.started < r.end
		r.fetching.Go(func() {
			l.fetch(ctx, func(label changeLabel) bool { return isInRange && r.wants(l.changeFile, label) })
		})
	}
	<-r.links[i].fetched // the download ends with ctx
	return r.links[i]
}

func (r *linkReader) verified(ctx context.Context, i int) *link {
	l := r.fetched(ctx, i)
	if !l.isVerified && l.sum != "" {
		l.verify(ctx, r.witnessOf(ctx, i))
	}
	l.isVerified = true
	return l
}

// witnessOf returns what the next file says of file i, or else what its backup says.
func (r *linkReader) witnessOf(ctx context.Context, i int) witness {
	c, f := r.chain, r.chain.files[i]
	if i+1 < len(c.files) {
		if next := r.fetched(ctx, i+1); next.label.Previous.Name == f.name && next.label.Previous.SHA256 != "" {
			return witness{next.label.Previous, "the one in " + next.name}
		}
	}
	own := slices.IndexFunc(c.backups, func(b stored) bool { return b.time.Equal(f.to) })
	switch {
	case own < 0 || f.isInterim || errors.Is(r.links[i].err, errNoIdentity):
		return witness{}
	case r.base != nil && r.base.Name == c.backups[own].name:
		return witness{r.base.About.Changes, "the one in " + r.base.Name}
	}
	return c.witnessIn(ctx, c.backups[own])
}

// witnessIn returns what a backup says of its change file. It is zero if the backup can't be read.
func (c *chain) witnessIn(ctx context.Context, b stored) witness {
	found, _ := Check(ctx, Source{c.from.Place, b.name, c.from.Identities}, nil)
	return witness{found.About.Changes, "the one in " + b.name}
}
