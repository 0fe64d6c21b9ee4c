package backups

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"slices"
	"time"

	"ringkv/deploy/ringkv/internal/blobstore"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/hashring/protocol/record"
)

// This file writes the change file of a backup. The place says where that begins, and not the cluster, so a backup that
// has failed, has gone to another place or was made by release 0.12 leaves no gap.

const (
	// settleTime is how long after a time its history may still gain a write, or lose one that was under way. A backup
	// doesn't wait for that: the next file begins so much earlier, and its lines replace those of the file before.
	settleTime = 15 * time.Second
	// maxCandidates bounds the labels that are read in search of a cluster's last file, in a place that another has used.
	maxCandidates = 24
	// maxLogStarts bounds how often a log starts later, since the start of the history may move between two requests.
	maxLogStarts = 4
)

// A Log is the history of a cluster.
type Log interface {
	// Changes calls do with each line of /log/?changed, with all values, and with the time at which that log begins. A
	// zero since stands for the start of the history. If that is after since, the error is a *TooOld.
	Changes(ctx context.Context, since time.Time, do func(line []byte, begins time.Time) error) error
}

// TooOld says that a cluster's history doesn't reach back far enough.
type TooOld struct {
	Begins time.Time
	// Partial says that a node that hasn't responded may have earlier changes.
	Partial bool
}

// Error implements error.
func (e *TooOld) Error() string {
	text := "the nodes' history reaches back only to " + output.ShortTime(e.Begins)
	if e.Partial {
		text += " at present, since a node is slow, down or catching up"
	}
	return text
}

// ErrAuthorsUnavailable says that a log lacks authors which a later request may get.
var ErrAuthorsUnavailable = errors.New("the nodes didn't answer who made some of the changes")

// SavedChanges describes a new change file. It is zero if there was no earlier backup to continue.
type SavedChanges struct {
	File     FileSum // zero if the history has nothing from before the backup
	From     time.Time
	Changes  int
	GapFrom  time.Time       // the changes from here up to From are lost; zero if there is no gap
	NoValues output.SomeKeys // counts the changes whose values were erased or dropped
	// Reread says that older history was saved again, since it has gained a write.
	Reread bool
	// Unlisted is set if there is no file because the place may not be listed.
	Unlisted error
}

// A changeSaver writes one change file.
type changeSaver struct {
	packer
	SavedChanges
	backup   *Draft
	label    changeLabel
	previous changeLabel    // zero if the file continues a backup
	future   record.Version // see asof.Cut
	rewound  rewinder
}

// SaveChanges stores the changes between the cluster's last change file or backup in a place and this backup, whose keys
// must be complete. future is that of its asof.Cut. After an error, the call may be repeated.
func (d *Draft) SaveChanges(ctx context.Context, in blobstore.Place, log Log, about Manifest, future record.Version) (
	SavedChanges, error,
) {
	o := originOf(about)
	scope, _ := json.Marshal([]string{string(about.Folders), fmt.Sprintf("%q", d.excluded)}) // never fails for this type
	s := &changeSaver{backup: d, future: future, label: changeLabel{Format: changesFormat, Cluster: o.cluster,
		FirstBackup: o.firstBackup, To: about.Time.UTC(), Digest: d.digest.encode(), Scope: crc32.ChecksumIEEE(scope)}}
	defer s.Close()
	if err := s.findPrevious(ctx, in); err != nil || s.label.From.IsZero() {
		return s.SavedChanges, err
	}
	err := s.addLog(ctx, log)
	s.From, s.GapFrom = s.label.From, s.label.GapFrom
	if err != nil || s.From.Equal(s.label.To) {
		return s.SavedChanges, err
	}
	if err := s.addLateWrites(ctx, log); err != nil {
		return SavedChanges{}, err
	}
	s.File, err = s.publish(ctx, in)
	return s.SavedChanges, err
}

// findPrevious sets the label's From and Previous. From stays zero if the place has nothing of this cluster.
func (s *changeSaver) findPrevious(ctx context.Context, in blobstore.Place) error {
	all, files, err := listAll(ctx, in)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if errors.Is(err, fs.ErrPermission) { // S3 may allow only to put and get
		s.Unlisted = err
		return nil
	} else if err != nil {
		return err
	}
	isTransient := func(err error) bool {
		_, unread := errors.AsType[*readError](err)
		return unread && !errors.Is(err, fs.ErrPermission) && !errors.Is(err, fs.ErrNotExist)
	}
	files = slices.DeleteFunc(files, func(f changeFile) bool { return !f.to.Before(s.label.To) })
	for _, f := range slices.Backward(files[max(0, len(files)-maxCandidates):]) {
		label, err := f.readLabel(ctx, in)
		if isTransient(err) {
			return err
		} else if err != nil || !s.label.origin().mayHaveMade(label.origin(), f.to) {
			continue // the new file takes the place of an unreadable one
		}
		s.previous, s.label.From = label, f.to
		s.label.Previous, err = f.copyTo(ctx, in, io.Discard)
		return err
	}
	all = slices.DeleteFunc(all, func(b stored) bool { return !b.time.Before(s.label.To) })
	for _, b := range slices.Backward(all[max(0, len(all)-maxCandidates):]) {
		label, err := readLabel(ctx, in, b.name)
		if err != nil && isTransient(&readError{err: err}) {
			return &readError{Source{Place: in, Name: b.name}, err}
		} else if label.keys > 0 && s.label.origin().mayHaveMade(label.origin, b.time) {
			s.label.From = b.time
			return nil
		}
	}
	return nil
}

// addLog begins the file, and adds the changes since label.From. If the history is too short, it moves that time.
func (s *changeSaver) addLog(ctx context.Context, log Log) error {
	last := s.label.From
	s.label.Since = last.Add(-settleTime)
	for starts := 1; ; starts++ {
		if err := s.begin(); err != nil {
			return err
		}
		err := log.Changes(ctx, s.label.Since, s.addChange)
		s.rewound.endKey()
		old, isTooOld := errors.AsType[*TooOld](err)
		if !isTooOld || starts == maxLogStarts || old.Partial && old.Begins.After(last) {
			return err
		}
		s.label.Since = old.Begins.Add(time.Second - 1).Truncate(time.Second).UTC()
		if s.label.Since.After(last) {
			s.label.From, s.label.GapFrom = s.label.Since, last
		}
		if !s.label.From.Before(s.label.To) {
			s.label.From = s.label.To
			return nil
		}
	}
}

// begin starts the file over, with the present label.
func (s *changeSaver) begin() error {
	s.Close()
	s.packer, s.SavedChanges = packer{}, SavedChanges{}
	s.rewound = rewinder{digest: s.backup.digest, from: record.At(s.label.From), to: record.At(s.label.To)}
	label, err := json.Marshal(s.label)
	if err == nil {
		err = s.packer.begin(s.backup.recipients, &labelStanza{changes: label}, subfield(changesSubfield, label))
	}
	if err != nil {
		return err
	}
	return json.NewEncoder(s.lines).Encode(changeHeader{label, s.backup.excluded})
}

func (s *changeSaver) addChange(line []byte, begins time.Time) error {
	c, err := parseChange(line)
	if err != nil {
		return fmt.Errorf("the gateway's response can't be read: %w", err)
	}
	isLater, isFuture := c.Version.After(s.rewound.to), !s.future.IsZero() && c.Version.After(s.future)
	if s.backup.excluded.Contain(c.Key) || isLater && !isFuture {
		return nil
	}
	s.rewound.add(c)
	if !isLater && c.Version.After(s.rewound.from) {
		s.Changes++
		if c.lacksValue() {
			s.NoValues.Add(1, c.Key)
		}
	}
	return s.write(c, line, begins)
}

func (s *changeSaver) write(c loggedChange, line []byte, begins time.Time) error {
	switch {
	case c.Withheld:
		return fmt.Errorf("the token may not read old values: give it key:write on %s", record.BackupKey)
	case c.ByUnavailable:
		return ErrAuthorsUnavailable
	case !c.Version.After(record.At(begins)):
		line = slices.Concat(line[:len(line)-len("}\n")], []byte(initialMark))
	}
	_, err := s.lines.Write(output.EscapeJSON(line, s.lines))
	return err
}

// addLateWrites adds the earlier history of the keys that may have got a write which the earlier files lack: see digest.go.
func (s *changeSaver) addLateWrites(ctx context.Context, log Log) error {
	buckets := s.rewound.differing(s.previous.Digest)
	if len(buckets) == 0 || s.previous.Scope != s.label.Scope || !s.label.GapFrom.IsZero() {
		return nil
	}
	s.Reread = true
	return log.Changes(ctx, time.Time{}, func(line []byte, begins time.Time) error {
		c, err := parseChange(line)
		if err != nil {
			return fmt.Errorf("the gateway's response can't be read: %w", err)
		}
		if !buckets[bucketOf(c.Key)] || s.backup.excluded.Contain(c.Key) || c.Version.After(record.At(s.label.Since)) {
			return nil
		}
		return s.write(c, line, begins)
	})
}

// publish stores the file, and proves that the place returns it unchanged, and that it can be read.
func (s *changeSaver) publish(ctx context.Context, in blobstore.Place) (FileSum, error) {
	file, err := s.finish(nil)
	if err != nil {
		return FileSum{}, err
	}
	digest := sha256.New()
	if _, err := io.Copy(digest, io.NewSectionReader(file, 0, file.Size())); err != nil {
		return FileSum{}, err
	}
	f := newChangeFile(s.label.From, s.label.To, s.ownKey != nil)
	sent := FileSum{f.name, hex.EncodeToString(digest.Sum(nil))}
	if err := in.Put(ctx, f.name, file); err != nil {
		return FileSum{}, fmt.Errorf("store %s in %s: %w", f.name, in, err)
	}
	_, err = f.each(ctx, Source{Place: in, Identities: s.ownKey}, witness{sent, "what was sent"},
		func(loggedChange, []byte) error { return nil })
	if _, isAltered := errors.AsType[*alteredError](err); isAltered {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), removeTimeout)
		defer cancel()
		err = errors.Join(fmt.Errorf("%w. Check that storage", err), in.Remove(ctx, f.name))
	}
	if err != nil {
		return FileSum{}, err
	}
	return sent, nil
}
