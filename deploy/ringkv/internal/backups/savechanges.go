package backups

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"maps"
	"slices"
	"time"

	"ringkv/deploy/ringkv/internal/blobstore"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/core/ownership"
	"ringkv/hashring/protocol/record"
)

// This file writes a change file. previous.go and releases.go say where it begins, and interim.go how it replaces
// interim files.

const (
	// settleTime is how long after a time its history may still gain a write, or lose one that was under way. A backup
	// doesn't wait for that: the next file begins so much earlier, and its lines replace those of the file before.
	settleTime = 15 * time.Second
	// maxLogStarts bounds how often a log starts later, since the start of the history may move between two requests.
	maxLogStarts = 4
)

// A Log is the history of a cluster.
type Log interface {
	// Changes calls do with each line of /log/, with all values, and with the time at which that log begins. If the history
	// begins after the request's Since, the error is a *TooOld.
	Changes(ctx context.Context, r LogRequest, do func(line []byte, begins time.Time) error) error
	// Owners returns Manifest.Folders as of a time, and after each later change. Its error may be a *TooOld, too.
	Owners(ctx context.Context, since time.Time) ([]json.RawMessage, error)
}

// A LogRequest selects the lines of a Log.
type LogRequest struct {
	Folder string
	// Since is where the log begins. It has the keys that ringkv owned then, each until its release. If Since is zero, the
	// log has the keys that ringkv owns now, and begins where all of them have a history.
	Since time.Time
	// WithUnchanged also selects the keys that have no change after Since.
	WithUnchanged bool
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

// SavedChanges describes a change file. It is zero if there was no earlier backup to continue.
type SavedChanges struct {
	File     FileSum // zero if the history has nothing from before the backup
	From     time.Time
	Changes  int
	GapFrom  time.Time       // the changes from here up to From are lost; zero if there is no gap
	NoValues output.SomeKeys // counts the changes whose values were erased or dropped
	// Reread says that older history was saved again, since it has gained a write.
	Reread bool
}

// ErrGap returns an error if times before the file can't be restored.
func (s SavedChanges) ErrGap() error {
	if s.GapFrom.IsZero() {
		return nil
	}
	return fmt.Errorf("the nodes' history doesn't reach back far enough, so the changes between %s and %s are lost, and no time "+
		"in that gap can be restored. If the cluster was rebuilt in that time, its history begins there, and no setting has to "+
		"change. Otherwise back up more often, or raise -history or -history-size", output.ShortTime(s.GapFrom),
		output.ShortTime(s.From))
}

// A ChangeSource is a cluster at the end of a change file.
type ChangeSource struct {
	Log      Log
	About    Manifest       // has the cluster, the time, the folders and the first backup
	Future   record.Version // see asof.Cut
	Excluded Folders        // their changes aren't saved
	// OnRelease is called for each further file that is stored because of a release to Consul.
	OnRelease func(SavedChanges)
}

// A ChangeDraft is a change file that has yet to be stored.
type ChangeDraft struct {
	SavedChanges
	packer     packer
	source     ChangeSource
	place      blobstore.Place
	recipients Recipients
	digest     *digest // the digest of the keys at the file's end; nil for an interim file

	listed   []changeFile // the files that the place had, in the order of their ends
	interims []previous   // the interim files within the new file's time, in that order
	previous previous

	// These fields are about releases to Consul.
	released        Folders      // the folders that were released at the file's end
	earlier         []changeFile // the files that were stored for the releases before its start
	ownersKnownFrom time.Time    // no file may begin earlier, since it might span a release
	// precedesBackup says that the file's backup has yet to be stored. No other file may take its space until then.
	precedesBackup bool
	isPostponed    bool // Publish has to write the file, since it continues one that can't be stored yet

	label   changeLabel
	rewound rewinder
	late    map[int]bool // the buckets of the digest whose keys may have late writes
	// lacksInterimValue says that the history has lost a value which one of the interim files may have.
	lacksInterimValue bool
	content           *io.SectionReader
}

func newChangeDraft(in blobstore.Place, to Recipients, from ChangeSource, keys *digest) *ChangeDraft {
	o := originOf(from.About)
	scope, _ := json.Marshal([]string{string(from.About.Folders), fmt.Sprintf("%q", from.Excluded)}) // never fails for this type
	d := &ChangeDraft{source: from, place: in, recipients: to, digest: keys, label: changeLabel{Format: changesFormat,
		Cluster: o.cluster, FirstBackup: o.firstBackup, To: from.About.Time.UTC(), Scope: crc32.ChecksumIEEE(scope)}}
	if keys != nil {
		d.label.Digest = keys.encode()
	}
	return d
}

// DraftChanges collects the changes between the cluster's last backup in a place and this one, whose keys must be complete.
// The caller closes the result, even after an error.
func (d *Draft) DraftChanges(ctx context.Context, in blobstore.Place, from ChangeSource) (*ChangeDraft, error) {
	changes := newChangeDraft(in, d.recipients, from, &d.digest)
	changes.precedesBackup = true
	return changes, changes.draftInterval(ctx)
}

// Close removes the temporary file.
func (d *ChangeDraft) Close() { d.packer.Close() }

func (d *ChangeDraft) file() changeFile {
	return newChangeFile(d.label.From, d.label.To, d.digest == nil, len(d.recipients) > 0)
}

// draftAfter stores the files for the releases since p, and writes the file that continues the last of them, or else p.
func (d *ChangeDraft) draftAfter(ctx context.Context, p previous) error {
	releases, err := d.findReleases(ctx, p)
	if err != nil {
		return err
	}
	if len(releases) > 0 && d.precedesBackup {
		d.isPostponed = true
		return nil
	}
	for _, r := range releases {
		if p, err = d.saveUpTo(ctx, p, r); err != nil {
			return err
		}
	}
	return d.draftFile(ctx, p)
}

// draftFile writes the file from the start, so that it continues p.
func (d *ChangeDraft) draftFile(ctx context.Context, p previous) (err error) {
	d.previous, d.late = p, nil
	d.label.Previous, err = p.checksum(ctx, d.place)
	if err != nil {
		return err
	}
	if err := d.addLog(ctx); err != nil || d.From.Equal(d.label.To) {
		return err
	}
	if p.label.Scope == d.label.Scope && d.GapFrom.IsZero() && d.digest != nil {
		d.late = d.rewound.differing(p.label.Digest)
	}
	if len(d.late) > 0 {
		if err := d.addLog(ctx); err != nil { // once more, since the label at the file's start has to announce them
			return err
		}
		if err := d.addLateWrites(ctx); err != nil {
			return err
		}
	}
	d.content, err = d.packer.finish(nil)
	if err != nil {
		return err
	}
	d.File, err = d.file().checksum(io.NewSectionReader(d.content, 0, d.content.Size()))
	return err
}

// addLog begins the file, and adds the changes since the previous one. If the history is too short, the file begins later.
func (d *ChangeDraft) addLog(ctx context.Context) error {
	p, l := d.previous, &d.label
	l.From, l.Since, l.GapFrom = p.from, p.from.Add(-settleTime), time.Time{}
	l.HasLateWrites = len(d.late) > 0
	for starts := 1; ; starts++ {
		if err := d.begin(); err != nil {
			return err
		}
		err := d.addAllFolders(ctx)
		d.rewound.endKey()
		old, canGoOn := p.goesOnAfter(err)
		if !canGoOn || starts == maxLogStarts {
			return err
		}
		l.Since = wholeSecondFrom(old.Begins)
		if l.Since.After(l.From) {
			l.From = l.Since
		}
		if l.Since.After(p.end) {
			l.GapFrom = p.end
		}
		if !l.From.Before(l.To) {
			d.SavedChanges = SavedChanges{From: l.To, GapFrom: l.GapFrom}
			return nil
		}
	}
}

// begin starts the file over, with the present label.
func (d *ChangeDraft) begin() error {
	d.packer.Close()
	d.packer, d.lacksInterimValue = packer{}, false
	d.SavedChanges = SavedChanges{From: d.label.From, GapFrom: d.label.GapFrom, Reread: d.label.HasLateWrites}
	d.rewound = rewinder{from: record.At(d.label.From), to: record.At(d.label.To)}
	if d.digest != nil {
		d.rewound.digest = *d.digest
	}
	label, err := json.Marshal(d.label)
	if err != nil {
		return err
	}
	if err := d.packer.begin(d.recipients, &labelStanza{changes: label}, subfield(changesSubfield, label)); err != nil {
		return err
	}
	return json.NewEncoder(d.packer.lines).Encode(changeHeader{label, d.source.Excluded, d.source.About.Folders, d.released})
}

// addAllFolders adds the changes since label.Since. It also adds all keys of the folders that were adopted since then, or
// released at the file's end. Each of those has a log of its own.
func (d *ChangeDraft) addAllFolders(ctx context.Context) error {
	if d.label.Since.Before(d.ownersKnownFrom) {
		return &TooOld{Begins: d.ownersKnownFrom}
	}
	since := record.At(d.label.Since)
	atEnd := parseOwners(d.source.About.Folders)
	apart := maps.Clone(atEnd) // also has an entry for each released folder, with the start of its log
	for _, folder := range d.released {
		if t := atEnd.tenureOf(folder); t != notOwned {
			apart[folder] = ownership.Entry{In: ownership.Ringkv, Since: t.startWithin(d.label.Since)}
		}
	}
	whole := slices.DeleteFunc(d.released.union(atEnd.adoptedAfter(since)), func(folder string) bool {
		return atEnd.tenureOf(folder) == notOwned
	})
	err := d.eachChange(ctx, LogRequest{Since: d.label.Since}, func(c loggedChange, line []byte) error {
		folder, found := apart.folderOf(c.Key)
		isOfEarlierOwner := record.At(apart[folder].Since).After(since)
		if found && (isOfEarlierOwner || slices.Contains(whole, folder)) {
			return nil
		}
		return d.addChange(c, line)
	})
	if err != nil {
		return err
	}
	for _, folder := range whole {
		request := LogRequest{Folder: folder, Since: apart[folder].Since, WithUnchanged: true}
		err := d.eachChange(ctx, request, func(c loggedChange, line []byte) error {
			if own, found := apart.folderOf(c.Key); !found || own != folder { // another log has the key
				return nil
			}
			return d.addChange(c, line)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// eachChange calls do with the changes outside of the excluded folders, and with their lines as the file keeps them.
func (d *ChangeDraft) eachChange(ctx context.Context, r LogRequest, do func(loggedChange, []byte) error) error {
	return d.source.Log.Changes(ctx, r, func(line []byte, begins time.Time) error {
		c, err := parseChange(line)
		if err != nil {
			return fmt.Errorf("the gateway's response can't be read: %w", err)
		}
		if d.source.Excluded.Contain(c.Key) {
			return nil
		}
		if !c.Version.After(record.At(begins)) {
			c.Initial = true
			line = slices.Concat(line[:len(line)-len("}\n")], []byte(initialMark))
		}
		return do(c, line)
	})
}

func (d *ChangeDraft) addChange(c loggedChange, line []byte) error {
	isLater, isFuture := c.Version.After(d.rewound.to), !d.source.Future.IsZero() && c.Version.After(d.source.Future)
	if isLater && !isFuture {
		return nil
	}
	d.rewound.add(c)
	if !isLater && !c.Initial && c.Version.After(d.rewound.from) {
		d.Changes++
		if c.lacksValue() {
			d.NoValues.Add(1, c.Key)
			d.lacksInterimValue = d.lacksInterimValue || !c.Version.After(record.At(d.lastInterim().end))
		}
	}
	return d.write(c, line)
}

func (d *ChangeDraft) write(c loggedChange, line []byte) error {
	switch {
	case c.Withheld:
		return fmt.Errorf("the token may not read old values: give it key:write on %s", record.BackupKey)
	case c.ByUnavailable:
		return ErrAuthorsUnavailable
	}
	_, err := d.packer.lines.Write(output.EscapeJSON(line, d.packer.lines))
	return err
}

// addLateWrites adds the earlier history of the keys that may have got a write which the earlier files lack: see digest.go.
func (d *ChangeDraft) addLateWrites(ctx context.Context) error {
	return d.eachChange(ctx, LogRequest{}, func(c loggedChange, line []byte) error {
		if !d.late[bucketOf(c.Key)] || c.Version.After(record.At(d.label.Since)) {
			return nil
		}
		return d.write(c, line)
	})
}

// Publish stores the file, if there is one. Call it once the file's backup is stored, so that it doesn't take the space which
// that needs. After an error, it may be called again.
func (d *ChangeDraft) Publish(ctx context.Context) error {
	d.precedesBackup = false
	if d.isPostponed {
		if err := d.draftInterval(ctx); err != nil {
			return err
		}
		d.isPostponed = false
	}
	err := d.store(ctx)
	if !blobstore.IsFull(err) || len(d.interims) == 0 {
		return err
	}
	if err := d.keepInterims(ctx); err != nil {
		return err
	}
	return d.store(ctx)
}

// store proves that the place returns the file unchanged, and that it can be read.
func (d *ChangeDraft) store(ctx context.Context) error {
	if d.File.Name == "" {
		return nil
	}
	f := d.file()
	err := d.place.Put(ctx, f.name, io.NewSectionReader(d.content, 0, d.content.Size()))
	if errors.Is(err, fs.ErrExist) && f.isInterim { // another run has saved the same changes
		_, err = f.readLabel(ctx, d.place)
		return err
	} else if err != nil {
		return fmt.Errorf("store %s in %s: %w", f.name, d.place, err)
	}
	stored := newLink(Source{Place: d.place, Identities: d.packer.ownKey}, f)
	defer stored.local.Close()
	stored.fetch(ctx, func(changeLabel) bool { return true })
	stored.verify(ctx, witness{d.File, "what was sent"})
	err = stored.err
	if err == nil {
		_, err = stored.scan(ctx, func(loggedChange, []byte) error { return nil })
	}
	if errors.Is(err, errReplaced) && d.isReplaced(ctx) {
		return nil
	}
	if _, isAltered := errors.AsType[*alteredError](err); isAltered {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), removeTimeout)
		defer cancel()
		err = errors.Join(fmt.Errorf("%w. Check that storage", err), d.place.Remove(ctx, f.name))
	}
	return err
}
