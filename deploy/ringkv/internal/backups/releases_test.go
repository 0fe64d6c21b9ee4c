package backups

import (
	"slices"
	"strings"
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/blobstore"
	"ringkv/gateway/core/ownership"
)

// adoptedWeb makes a backup at noon, when ringkv has adopted web/, and app/ is Consul's.
func adoptedWeb(t *testing.T) *fakeHistory {
	h := newFakeHistory(t)
	h.folders = ownership.Entries{"app/": {In: ownership.Consul}}
	h.write("web/a", -time.Hour, "1")
	h.move("web/", ownership.Ringkv, -time.Minute)
	h.backUp(0)
	return h
}

// expectNoHole checks that the log since a time is complete.
func (h *fakeHistory) expectNoHole(since time.Duration) {
	h.t.Helper()
	covered, err := ReadLog(h.t.Context(), Source{Place: h.place}, LogQuery{Since: afterNoon(since)}, func([]byte) error { return nil })
	if err != nil || len(covered.Holes) > 0 {
		h.t.Errorf("the log has the holes %v (%v)", covered.Holes, err)
	}
}

// bothRuns has the two kinds of runs that save changes.
var bothRuns = map[string]func(*fakeHistory, time.Duration) SavedChanges{
	"a backup":       (*fakeHistory).backUp,
	"an interim run": func(h *fakeHistory, at time.Duration) SavedChanges { return h.saveInterim(at).SavedChanges },
}

func TestAReleaseLosesNoChange(t *testing.T) {
	const release = 90*time.Second + 400*time.Millisecond
	for name, run := range bothRuns {
		t.Run(name, func(t *testing.T) {
			h := adoptedWeb(t)
			h.write("web/b", 20*time.Second, "1")
			h.saveInterim(time.Minute)
			h.write("web/b", release-200*time.Millisecond, "last")
			h.move("web/", ownership.Consul, release)
			h.write("web/b", release+100*time.Millisecond, "stray")
			h.write("own", release+100*time.Millisecond, "1")
			if err := run(h, 2*time.Minute).ErrGap(); err != nil {
				t.Error(err)
			}
			h.backUp(time.Hour)
			for range 2 { // the second time, no backup has the folder
				h.expectKeys(10*time.Second, "steady=s web/a=1")
				h.expectKeys(70*time.Second, "steady=s web/a=1 web/b=1")
				h.expectKeys(release-time.Millisecond, "steady=s web/a=1 web/b=last")
				h.expectKeys(release+200*time.Millisecond, "own=1 steady=s")
				h.expectLog("own=1 web/b=1 web/b=last")
				h.expectNoHole(0)
				delete(h.place.files, nameAt(noon, false))
			}
		})
	}
}

func TestEachStayOfAFolderIsSaved(t *testing.T) {
	for name, c := range map[string]struct {
		moves []string // each gives a folder to the other store
		apart time.Duration
	}{
		"the same folder":         {[]string{"web/", "web/", "web/", "web/"}, 10 * time.Second},
		"a subfolder":             {[]string{"web/sub/", "web/sub/"}, 10 * time.Second},
		"a trial adoption":        {[]string{"app/", "app/", "app/"}, 10 * time.Second},
		"beside a first adoption": {[]string{"web/", "app/", "web/"}, 10 * time.Second},
		"in one second":           {[]string{"web/sub/", "web/"}, 300 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			h := adoptedWeb(t)
			want, at := map[time.Duration]string{}, 20*time.Second
			for _, folder := range c.moves {
				keys := []string{"steady=s"}
				for _, key := range []string{"app/k", "web/a", "web/sub/k"} {
					h.write(key, at+c.apart/4, at.String()) // in a folder of Consul, this is a mover's copy
					if h.entryOf(key).In == ownership.Ringkv {
						keys = append(keys, key+"="+at.String())
					}
				}
				slices.Sort(keys)
				want[at+c.apart/2] = strings.Join(keys, " ")
				to := ownership.Ringkv
				if h.entryOf(folder).In == to {
					to = ownership.Consul
				}
				at += c.apart
				h.move(folder, to, at)
			}
			h.saveInterim(2 * time.Minute)
			for range 2 {
				for at, keys := range want {
					h.expectKeys(at, keys)
				}
				h.expectNoHole(0)
				h.backUp(time.Hour + time.Duration(len(h.place.files))*time.Minute)
				delete(h.place.files, nameAt(noon, false))
			}
		})
	}
}

func TestNoFileBeginsBeforeTheOwnersAreKnown(t *testing.T) {
	for name, run := range bothRuns {
		h := adoptedWeb(t)
		h.move("web/", ownership.Consul, 30*time.Second)
		h.ownersBegin = 40 * time.Second
		if saved := run(h, time.Minute); !saved.GapFrom.Equal(noon) || !saved.From.Equal(noon.Add(h.ownersBegin)) {
			t.Errorf("%s saves %+v, want a gap that includes the release", name, saved)
		}
	}
}

func TestTheFileOfAReleaseLeavesTheSpaceToItsBackup(t *testing.T) {
	h := adoptedWeb(t)
	h.write("web/a", 10*time.Second, "2")
	h.move("web/", ownership.Consul, 30*time.Second)
	backup := h.export(time.Minute).draftChanges()
	if files := h.place.names(changesPrefix); len(files) > 0 {
		t.Errorf("%q is stored before the backup", files)
	}
	h.place.lacksRoom = func(name string) bool { return strings.HasPrefix(name, changesPrefix) }
	if _, err := backup.publish(); !blobstore.IsFull(err) {
		t.Errorf("the backup ends with %v, want no space for its changes", err)
	}
	h.place.lacksRoom = nil
	h.saveInterim(2 * time.Minute)
	h.expectKeys(20*time.Second, "steady=s web/a=2")
}

// A release has the time from just before its switch, so a run that ends in between still has the folder.
func TestAFolderThatWasReleasedBeforeTheOnlyBaseIsNamed(t *testing.T) {
	h := adoptedWeb(t)
	h.saveInterim(time.Minute)
	h.move("web/", ownership.Consul, time.Minute-time.Millisecond)
	h.backUp(time.Hour)
	h.expectKeys(30*time.Second, "steady=s web/a=1")
	h.removeBackup(0)
	if keys, err := h.keysAt(30 * time.Second); err == nil || !strings.Contains(err.Error(), `["web/"]`) {
		t.Errorf("the keys are %q (%v), want an error that names web/", keys, err)
	}
}

func TestAnAdoptionLongAfterAReleaseLosesNothing(t *testing.T) {
	for name, save := range map[string]func(*fakeHistory){
		"after a change file": func(h *fakeHistory) { h.saveInterim(time.Minute) },
		"after an archived file": func(h *fakeHistory) {
			h.saveInterim(time.Minute)
			h.place.archiveAll()
		},
		"after the first backup": func(h *fakeHistory) {
			h.removeBackup(0)
			h.backUp(time.Minute)
		},
	} {
		t.Run(name, func(t *testing.T) {
			h := adoptedWeb(t)
			h.move("web/", ownership.Consul, 30*time.Second)
			save(h)
			h.move("web/", ownership.Ringkv, 90*time.Second)
			h.saveInterim(2 * time.Minute)
			h.place.archived = nil
			h.expectKeys(80*time.Second, "steady=s")
			h.expectNoHole(time.Minute)
		})
	}
}

func TestAFirstAdoptionLosesNothing(t *testing.T) {
	h := newFakeHistory(t)
	h.backUp(0) // the cluster has no ownership table yet
	h.move("app/", ownership.Ringkv, 20*time.Second)
	h.move("web/", ownership.Ringkv, 30*time.Second)
	h.saveInterim(time.Minute)
	h.expectKeys(10*time.Second, "steady=s")
	h.expectNoHole(0)
}
