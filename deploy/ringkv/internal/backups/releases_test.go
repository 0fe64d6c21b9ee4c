package backups

import (
	"strings"
	"testing"
	"time"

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

// expectHole checks that the log of a query has one hole, which names a folder. If that is empty, it wants no hole.
func (h *fakeHistory) expectHole(q LogQuery, folder string) {
	h.t.Helper()
	covered, err := ReadLog(h.t.Context(), Source{Place: h.place}, q, func([]byte) error { return nil })
	isRight := len(covered.Holes) == 0
	if folder != "" {
		isRight = len(covered.Holes) == 1 && strings.Contains(covered.Holes[0].Error(), "no changes of "+folder)
	}
	if err != nil || !isRight {
		h.t.Errorf("the log of %+v has the holes %v (%v), want those of %q", q, covered.Holes, err, folder)
	}
}

func (h *fakeHistory) expectReleased(at time.Duration, folder string) {
	h.t.Helper()
	if keys, err := h.keysAt(at); err == nil || !strings.Contains(err.Error(), `["`+folder+`"]`) {
		h.t.Errorf("the keys after %v are %q (%v), want an error that names only %s", at, keys, err, folder)
	}
}

func TestAReleaseLeavesAHoleInTheLog(t *testing.T) {
	h := adoptedWeb(t)
	h.saveInterim(time.Minute)
	h.write("web/a", 70*time.Second, "lost")
	h.move("web/", ownership.Consul, 90*time.Second)
	h.saveInterim(2 * time.Minute)
	h.saveInterim(3 * time.Minute)
	for _, name := range []string{"", "web/", "web/a", "web/sub/"} {
		h.expectHole(LogQuery{Name: name}, "web/")
	}
	for _, q := range []LogQuery{{Name: "own/"}, {Name: "web"}, {Until: afterNoon(time.Minute)}, {Since: afterNoon(90 * time.Second)}} {
		h.expectHole(q, "")
	}
}

func TestTheReleaseOfAnExcludedFolderLeavesNoHole(t *testing.T) {
	h := adoptedWeb(t)
	h.excluded = Folders{"web/"}
	h.move("web/", ownership.Consul, 30*time.Second)
	h.saveInterim(time.Minute)
	h.expectHole(LogQuery{}, "")
}

func TestAnAdoptionHidesNoRelease(t *testing.T) {
	for _, c := range []struct {
		name, lost string
		moves      []string // each gives a folder to the other store
	}{
		{"the same folder", "web/", []string{"web/", "web/"}},
		{"a subfolder", "web/sub/", []string{"web/sub/", "web/sub/"}},
		{"a trial adoption", "app/", []string{"app/", "app/", "app/"}},
		{"beside a first adoption", "web/", []string{"web/", "web/", "app/"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			h := adoptedWeb(t)
			for i, folder := range c.moves {
				to := ownership.Ringkv
				if h.entryOf(folder).In == to {
					to = ownership.Consul
				}
				h.move(folder, to, time.Duration(i+2)*10*time.Second)
			}
			h.saveInterim(time.Minute)
			h.expectReleased(25*time.Second, c.lost)
			h.backUp(time.Hour)
			h.expectReleased(10*time.Second, c.lost)
			h.expectKeys(50*time.Second, "steady=s web/a=1")
			h.expectHole(LogQuery{}, c.lost)
			h.expectHole(LogQuery{Since: afterNoon(50 * time.Second)}, "")
		})
	}
}

func TestAReleaseIsNamedIfTheEarlierOwnersAreGone(t *testing.T) {
	h := adoptedWeb(t)
	h.move("web/", ownership.Consul, 20*time.Second)
	h.move("web/", ownership.Ringkv, 30*time.Second)
	h.backUp(time.Hour)
	h.removeBackup(0)
	h.expectReleased(10*time.Second, "web/")
}

func TestABackupWithinAReleasesHoleIsNoBaseForThatFolder(t *testing.T) {
	h := adoptedWeb(t)
	h.saveInterim(time.Minute)
	h.write("web/a", 70*time.Second, "")
	h.place.lacksRoom = func(name string) bool { return strings.HasPrefix(name, changesPrefix) }
	if _, err := h.export(2 * time.Minute).draftChanges().publish(); err == nil {
		t.Fatal("the backup has saved its changes")
	}
	h.place.lacksRoom = nil
	h.move("web/", ownership.Consul, 150*time.Second)
	h.saveInterim(3 * time.Minute)
	h.expectKeys(30*time.Second, "steady=s web/a=1")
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
			h.expectHole(LogQuery{Since: afterNoon(time.Minute)}, "")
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
	h.expectHole(LogQuery{}, "")
}
