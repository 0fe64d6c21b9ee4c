package backups

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"ringkv/gateway/core/ownership"
	"ringkv/gateway/formats/keyfile"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
)

// A pastWrite is a version of a key. Its value is empty for a deletion.
type pastWrite struct {
	version record.Version
	value   string
}

// erased is the value of a pastWrite whose value the nodes no longer have.
const erased = "(erased)"

// A fakeHistory is a Log whose past a test may change.
type fakeHistory struct {
	t          testing.TB
	place      *faultyPlace
	to         Recipients
	identities Identities
	folders    ownership.Entries   // nil if the cluster has no table
	pastOwners []ownership.Entries // the values of folders before each move
	onRelease  []SavedChanges      // the files that end at a release
	excluded   Folders
	keys       map[string][]pastWrite
	cluster    string
	future     record.Version
	begins     time.Duration // the start of the history, after noon
	// ownersBegin is the start of the ownership table's history, if that is later.
	ownersBegin time.Duration
	wholeLogs   int // requests for all of the history
}

func newFakeHistory(t testing.TB) *fakeHistory {
	h := &fakeHistory{t: t, place: &faultyPlace{memory: newMemory()}, keys: map[string][]pastWrite{}, cluster: "one",
		begins: -24 * time.Hour, ownersBegin: -24 * time.Hour}
	h.write("steady", -time.Hour, "s")
	return h
}

func afterNoon(d time.Duration) record.Version { return record.At(noon.Add(d)) }

func (h *fakeHistory) write(key string, at time.Duration, value string) {
	h.keys[key] = append(h.keys[key], pastWrite{record.Version{HLC: afterNoon(at).HLC, Writer: 0x1234}, value})
	slices.SortFunc(h.keys[key], func(a, b pastWrite) int { return a.version.Compare(b.version) })
}

// split returns a key's state at a time, and its later writes.
func (h *fakeHistory) split(key string, at record.Version) (state pastWrite, later []pastWrite) {
	for later = h.keys[key]; len(later) > 0 && !later[0].version.After(at); later = later[1:] {
		state = later[0]
	}
	return state, later
}

// entryOf returns the owner of a key's folder.
func (h *fakeHistory) entryOf(key string) ownership.Entry { return entryIn(h.folders, key) }

// stayAt returns the owner of a key at a time, and the version up to which that lasts.
func (h *fakeHistory) stayAt(key string, t time.Time) (in ownership.Store, end record.Version) {
	end = asof.Never
	for _, folders := range slices.Backward(append(slices.Clone(h.pastOwners), h.folders)) {
		entry := entryIn(folders, key)
		if !entry.Since.After(t) {
			return entry.In, end
		}
		end = record.At(entry.Since)
	}
	return ownership.Consul, end
}

func entryIn(folders ownership.Entries, key string) ownership.Entry {
	if _, entry, found := folders.Of(key); found {
		return entry
	}
	return ownership.Entry{In: ownership.Ringkv}
}

// move gives a folder to a store.
func (h *fakeHistory) move(folder string, to ownership.Store, at time.Duration) {
	if h.folders == nil {
		h.folders = ownership.Entries{}
	}
	before := maps.Clone(h.folders)
	if _, _, found := before.Of(folder); !found && to == ownership.Ringkv {
		before[folder] = ownership.Entry{In: ownership.Consul}
	}
	h.pastOwners = append(h.pastOwners, before)
	h.folders[folder] = ownership.Entry{In: to, Turn: h.folders.LastTurn() + 1, Since: noon.Add(at)}
}

func (h *fakeHistory) Owners(_ context.Context, since time.Time) (tables []json.RawMessage, _ error) {
	if since.Before(noon.Add(h.ownersBegin)) || since.Before(noon.Add(h.begins)) {
		return nil, &TooOld{Begins: noon.Add(max(h.ownersBegin, h.begins))}
	}
	for _, folders := range append(slices.Clone(h.pastOwners), h.folders) {
		text, _ := json.Marshal(folders) // never fails for this type
		tables = append(tables, text)
	}
	return tables, nil
}

func (h *fakeHistory) Changes(_ context.Context, r LogRequest, do func([]byte, time.Time) error) error {
	since := r.Since
	if since.IsZero() {
		h.wholeLogs++
		since = noon.Add(h.begins)
	} else if since.Before(noon.Add(h.begins)) {
		return &TooOld{Begins: noon.Add(h.begins)}
	}
	for _, key := range slices.Sorted(maps.Keys(h.keys)) {
		in, end := h.stayAt(key, since)
		hasMoved := end != asof.Never
		if in != ownership.Ringkv || (r.Since.IsZero() && hasMoved) || !strings.HasPrefix(key, r.Folder) {
			continue
		}
		state, writes := h.split(key, record.At(since))
		writes = slices.DeleteFunc(slices.Clone(writes), func(w pastWrite) bool { return w.version.After(end) })
		if state.value != "" && (len(writes) > 0 || r.WithUnchanged) {
			writes = append([]pastWrite{state}, writes...)
		}
		for _, w := range writes {
			line := fmt.Sprintf(`{"key":%q,"change":"put","version":"%v","value":%q}`, key, w.version, w.value)
			if w.value == erased {
				line = fmt.Sprintf(`{"key":%q,"change":"put","version":"%v","dropped":true}`, key, w.version)
			} else if w.value == "" {
				line = fmt.Sprintf(`{"key":%q,"change":"delete","version":"%v"}`, key, w.version)
			}
			if err := do([]byte(line+"\n"), since); err != nil {
				return err
			}
		}
	}
	return nil
}

func (h *fakeHistory) source(at time.Duration) ChangeSource {
	about := Manifest{Cluster: h.cluster, Time: noon.Add(at)}
	if h.folders != nil {
		about.Folders, _ = json.Marshal(h.folders) // never fails for this type
	}
	return ChangeSource{Log: h, About: about, Future: h.future, Excluded: h.excluded,
		OnRelease: func(saved SavedChanges) { h.onRelease = append(h.onRelease, saved) }}
}

// A fakeBackup is a run of ringkv backup, whose steps a test may take at different times.
type fakeBackup struct {
	*fakeHistory
	from    ChangeSource
	draft   *Draft
	changes *ChangeDraft
}

func (h *fakeHistory) export(at time.Duration) *fakeBackup {
	draft, err := NewDraft(h.to)
	if err != nil {
		h.t.Fatal(err)
	}
	draft.ExpectChanges(noon.Add(at), h.excluded)
	for _, key := range slices.Sorted(maps.Keys(h.keys)) {
		state, later := h.split(key, afterNoon(at))
		if n := len(later); n > 0 && !h.future.IsZero() && later[n-1].version.After(h.future) {
			state = later[n-1]
		}
		if state.value == "" || h.entryOf(key).In != ownership.Ringkv {
			continue
		}
		if err := draft.Add(keyfile.AppendLine(nil, record.Record{Key: key, Version: state.version, Value: []byte(state.value)})); err != nil {
			h.t.Fatal(err)
		}
	}
	return &fakeBackup{fakeHistory: h, from: h.source(at), draft: draft}
}

func (b *fakeBackup) draftChanges() *fakeBackup {
	var err error
	if b.changes, err = b.draft.DraftChanges(b.t.Context(), b.place, b.from); err != nil {
		b.t.Fatal(err)
	}
	return b
}

func (b *fakeBackup) publish() (SavedChanges, error) {
	defer b.draft.Close()
	defer b.changes.Close()
	about := b.from.About
	about.Changes = b.changes.File
	if _, err := b.draft.Publish(b.t.Context(), b.place, about); err != nil {
		return SavedChanges{}, err
	}
	if err := b.changes.Publish(b.t.Context()); err != nil {
		return SavedChanges{}, err
	}
	_, err := b.changes.RemoveInterims(b.t.Context())
	return b.changes.SavedChanges, err
}

func (h *fakeHistory) backUp(at time.Duration) SavedChanges {
	h.t.Helper()
	saved, err := h.export(at).draftChanges().publish()
	if err != nil {
		h.t.Fatal(err)
	}
	return saved
}

func (h *fakeHistory) saveInterim(at time.Duration) Interim {
	h.t.Helper()
	saved, err := SaveInterim(h.t.Context(), h.place, h.to, h.source(at))
	if err != nil {
		h.t.Fatal(err)
	}
	return saved
}

func (h *fakeHistory) removeBackup(at time.Duration) {
	if err := h.place.Remove(h.t.Context(), nameAt(noon.Add(at), false)); err != nil {
		h.t.Fatal(err)
	}
}

// keysAt returns the keys that a restore of a time would store.
func (h *fakeHistory) keysAt(at time.Duration) (string, error) {
	found, err := FetchAt(h.t.Context(), Source{Place: h.place, Identities: h.identities}, afterNoon(at), "")
	if err != nil {
		return "", err
	}
	defer found.Close()
	if len(found.Released) > 0 {
		return "", fmt.Errorf("no file has the keys of %q", found.Released)
	}
	keys, err := found.Read(h.t.Context(), "")
	var got []string
	for err == nil {
		var e Entry
		if e, err = keys.Next(); err == nil {
			got = append(got, e.Key+"="+string(e.Value)+e.Unknown)
		}
	}
	if err != io.EOF {
		return "", err
	}
	return strings.Join(got, " "), nil
}

func (h *fakeHistory) expectKeys(at time.Duration, want string) {
	h.t.Helper()
	if got, err := h.keysAt(at); err != nil || got != want {
		h.t.Errorf("the keys after %v are %q (%v), want %q", at, got, err, want)
	}
}

func (h *fakeHistory) expectLog(want string) Coverage {
	h.t.Helper()
	return h.expectLogOf(LogQuery{Since: afterNoon(0)}, want)
}

func (h *fakeHistory) expectLogOf(q LogQuery, want string) Coverage {
	h.t.Helper()
	var got []string
	covered, err := ReadLog(h.t.Context(), Source{Place: h.place, Identities: h.identities}, q, func(line []byte) error {
		c, err := parseChange(line)
		got = append(got, c.Key+"="+string(c.record().Value))
		return err
	})
	if text := strings.Join(got, " "); err != nil || text != want {
		h.t.Errorf("the log is %q (%v), want %q", text, err, want)
	}
	return covered
}

func TestTheNextFileSettlesTheLastSeconds(t *testing.T) {
	h := newFakeHistory(t)
	h.backUp(0)
	h.write("a", time.Minute, "1")
	h.write("a", time.Hour-2*time.Second, "loses a race")
	h.backUp(time.Hour)
	h.keys["a"] = h.keys["a"][:1]
	h.write("b", time.Hour-5*time.Second, "slow") // it is deleted again, so no digest shows it
	h.write("b", time.Hour-4*time.Second, "")
	h.backUp(2 * time.Hour)
	h.expectLog("a=1 b=slow b=")
	h.expectKeys(time.Hour-4500*time.Millisecond, "a=1 b=slow steady=s")
	h.expectKeys(time.Hour-time.Second, "a=1 steady=s")
}

// Whoever searches for the copies of a leaked secret has to find this one.
func TestAValueOfTheLastSecondsOutlastsItsErasure(t *testing.T) {
	h := newFakeHistory(t)
	h.backUp(0)
	h.write("a", time.Hour-4*time.Second, "leaked")
	h.write("a", time.Hour-2*time.Second, "rotated")
	h.backUp(time.Hour)
	h.keys["a"][0].value = erased
	h.backUp(2 * time.Hour)
	h.expectLog("a=leaked a=rotated")
	h.expectKeys(time.Hour-3*time.Second, "a=leaked steady=s")
}

func TestTheLastFileOfALostClusterIsMissed(t *testing.T) {
	h := newFakeHistory(t)
	h.backUp(0)
	h.backUp(time.Hour)
	last := h.backUp(2 * time.Hour).File.Name
	h.cluster = "two"
	h.backUp(3 * time.Hour)
	if err := h.place.Remove(t.Context(), last); err != nil {
		t.Fatal(err)
	}
	if holes := h.expectLog("").Holes; len(holes) != 1 || !strings.Contains(holes[0].Error(), last) {
		t.Errorf("the log has the holes %v, want one that names %s", holes, last)
	}
}

func TestAWriteThatTakesEffectLateIsSaved(t *testing.T) {
	h := newFakeHistory(t)
	h.write("deleted", -time.Hour, "old")
	h.write("overwritten", -time.Hour, "old")
	h.backUp(0)
	for hour := range time.Duration(3) {
		h.write("busy", hour*time.Hour+time.Minute, fmt.Sprint(int(hour)))
		h.backUp((hour + 1) * time.Hour)
	}
	if h.wholeLogs > 0 {
		t.Fatalf("without a late write, the backups read the whole history %d times", h.wholeLogs)
	}
	h.write("created", 30*time.Minute, "late")
	h.write("deleted", 30*time.Minute, "")
	h.write("overwritten", 30*time.Minute, "late")
	if !h.backUp(4*time.Hour).Reread || h.backUp(5*time.Hour).Reread {
		t.Error("want only the first backup after the late writes to read the history again")
	}
	for hour := range time.Duration(5) {
		h.removeBackup(hour * time.Hour)
	}
	h.expectKeys(20*time.Minute, "busy=0 deleted=old overwritten=old steady=s")
	h.expectKeys(40*time.Minute, "busy=0 created=late overwritten=late steady=s")
	h.expectLog("busy=0 busy=1 busy=2 created=late deleted=old deleted= overwritten=old overwritten=late")
}

// The late write is older than the nodes' history by the time that a backup could find it.
func TestAValueThatNoFileHasIsUnknown(t *testing.T) {
	h := newFakeHistory(t)
	h.write("a", -time.Hour, "old")
	h.write("b", -time.Hour, "old")
	h.backUp(0)
	h.backUp(time.Hour)
	h.write("a", 30*time.Minute, "late")
	h.write("b", 30*time.Minute, "late")
	h.write("b", 90*time.Minute, "new")
	h.begins = 50 * time.Minute
	h.backUp(2 * time.Hour)
	h.removeBackup(0)
	h.removeBackup(time.Hour)
	h.expectKeys(20*time.Minute, "a="+valueUnsaved+" b="+valueUnsaved+" steady=s")
}

func TestAKeyThatIsDatedInTheFutureIsRestored(t *testing.T) {
	h := newFakeHistory(t)
	h.future = afterNoon(24 * time.Hour)
	h.write("ahead", 1000*time.Hour, "only value")
	h.backUp(0)
	h.backUp(time.Hour)
	h.backUp(2 * time.Hour)
	h.expectKeys(30*time.Minute, "ahead=only value steady=s")
	h.expectLog("ahead=only value")
	h.write("ahead", 1001*time.Hour, "written since")
	h.saveInterim(121 * time.Minute)
	h.expectKeys(121*time.Minute, "ahead=written since steady=s")
}

func TestTheChangesOfTwoClustersStayApart(t *testing.T) {
	h := newFakeHistory(t)
	h.backUp(0)
	h.write("a", time.Minute, "first cluster")
	h.backUp(time.Hour)
	h.cluster, h.keys = "two", map[string][]pastWrite{}
	h.write("b", 90*time.Minute, "restored")
	if saved := h.backUp(2 * time.Hour); saved.File.Name != "" {
		t.Errorf("the first backup of a cluster continues another cluster's, in %s", saved.File.Name)
	}
	h.backUp(3 * time.Hour)
	h.expectKeys(30*time.Minute, "a=first cluster steady=s")
	h.expectKeys(150*time.Minute, "b=restored")
	if holes := h.expectLog("a=first cluster").Holes; len(holes) != 1 || !strings.Contains(holes[0].Error(), "another's begin") {
		t.Errorf("the log has the holes %v", holes)
	}
}

func TestChangeFilesStayForAllDaysOfTheRetention(t *testing.T) {
	const day = 24 * time.Hour
	h := newFakeHistory(t)
	for at := time.Duration(0); at <= 4*day; at += 6 * time.Hour {
		h.write("a", at-time.Hour, at.String())
		h.backUp(at)
	}
	now := noon.Add(4*day + time.Hour)
	pruned, err := Prune(t.Context(), Source{Place: h.place, Name: nameAt(noon.Add(4*day), false)}, now, 3)
	if err != nil || pruned.DeletedChanges != 4 {
		t.Fatalf("Prune has deleted %d change files (%v), want 4", pruned.DeletedChanges, err)
	}
	h.expectKeys(day+time.Hour, "a=24h0m0s steady=s")
	h.expectKeys(2*day+time.Hour, "a=48h0m0s steady=s")
	if deleted, err := FreeSpace(t.Context(), h.place, nil, now.Add(6*time.Hour), 3); err != nil || deleted < 2 {
		t.Errorf("FreeSpace has deleted %d files (%v), want a backup and a change file", deleted, err)
	}
}

func FuzzChangeFile(f *testing.F) {
	h := newFakeHistory(f)
	h.backUp(0)
	h.write("a", time.Minute, "1")
	name := h.backUp(time.Hour).File.Name
	whole := h.place.files[name]
	f.Add(whole)
	f.Add(whole[:len(whole)-1])
	f.Add([]byte(ageMagic + "v1\n"))
	file, _ := parseChangeFile(name)
	f.Fuzz(func(t *testing.T, content []byte) {
		lines := 0
		_, err := file.parse(io.NewSectionReader(bytes.NewReader(content), 0, int64(len(content))), nil, func(loggedChange, []byte) error {
			lines++
			return nil
		})
		if isCut := len(content) < len(whole) && bytes.HasPrefix(whole, content); isCut && err == nil {
			t.Errorf("a file that is cut off has %d lines, and no error", lines)
		} else if bytes.Equal(content, whole) && (err != nil || lines != 1) {
			t.Errorf("the whole file has %d lines (%v)", lines, err)
		}
	})
}
