package backups

import (
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/blobstore"
	"ringkv/gateway/core/ownership"
	"ringkv/integration/harness/tier"
)

var seeds = flag.Uint64("seeds", 12, "the `number` of random histories in TestEveryTimeStaysRestorable")

// onceFailed has the seeds that have found a bug. In 124, the oldest change file has an adoption.
var onceFailed = []uint64{124}

// After any mix of events, each time that hasn't expired restores to the ledger's state, or lies in a span that a run has
// reported as a failure.
func TestEveryTimeStaysRestorable(t *testing.T) {
	tier.CI(t)
	all := slices.Clone(onceFailed)
	for seed := range *seeds {
		all = append(all, seed)
	}
	slices.Sort(all)
	for _, seed := range slices.Compact(all) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			w := &world{fakeHistory: newFakeHistory(t), rng: rand.New(rand.NewPCG(seed, 0)), ledger: map[time.Duration]string{}}
			w.folders = ownership.Entries{}
			for _, folder := range movingFolders {
				w.folders[folder] = ownership.Entry{In: ownership.Consul}
			}
			w.backUp(0)
			for step := 1; step <= 80 && !t.Failed(); step++ {
				w.step()
				if step%20 == 0 {
					w.check()
				}
			}
			if t.Failed() {
				t.Logf("the events:\n%s\nthe files:\n%s", strings.Join(w.events, "\n"), strings.Join(w.place.names(""), "\n"))
			}
		})
	}
}

const worldKeepDays = 3

var movingFolders = []string{"app/", "web/"}

// A world is a cluster and its place. Its times count from noon.
type world struct {
	*fakeHistory
	rng *rand.Rand
	now time.Duration

	ledger   map[time.Duration]string // the keys at some times
	reported [][2]time.Time           // the spans for which a run has failed
	savedTo  time.Time                // the end of the last file
	running  []*fakeBackup            // have read their keys, and not yet stored them
	events   []string
}

func (w *world) note(format string, args ...any) {
	w.events = append(w.events, noon.Add(w.now).Format(changesTimeLayout)+" "+fmt.Sprintf(format, args...))
}

// pass lets up to some time pass, and at least a second.
func (w *world) pass(most time.Duration) {
	w.now += time.Second * time.Duration(1+w.rng.Int64N(int64(most/time.Second)))
}

// change writes or deletes a key that is ringkv's, and enters the result into the ledger.
func (w *world) change() {
	w.pass(20 * time.Second)
	key := []string{"own/", "app/", "web/"}[w.rng.IntN(3)] + fmt.Sprint(w.rng.IntN(3))
	if w.entryOf(key).In == ownership.Ringkv {
		w.write(key, w.now-time.Second/2, []string{"", w.now.String(), w.now.String()}[w.rng.IntN(3)])
	}
	var keys []string
	for _, key := range slices.Sorted(maps.Keys(w.keys)) {
		if state, _ := w.split(key, afterNoon(w.now)); state.value != "" && w.entryOf(key).In == ownership.Ringkv {
			keys = append(keys, key+"="+state.value)
		}
	}
	w.ledger[w.now] = strings.Join(keys, " ")
}

func (w *world) step() {
	w.change()
	w.pass([]time.Duration{time.Second, time.Minute, 9 * time.Hour}[w.rng.IntN(3)])
	switch n := w.rng.IntN(20); {
	case n < 6:
		w.runInterim()
	case n < 10:
		w.finish(w.export(w.now))
	case n < 12:
		w.note("a slow backup begins")
		w.running = append(w.running, w.export(w.now))
	case n < 15 && len(w.running) > 0:
		w.advanceSlowBackup()
	case n < 17:
		w.moveFolder(movingFolders[w.rng.IntN(len(movingFolders))])
	case n == 17:
		w.begins = max(w.begins, w.now-time.Duration(w.rng.IntN(7200))*time.Second)
		w.note("the history begins at %s", noon.Add(w.begins).Format(changesTimeLayout))
	case n == 18:
		w.note("the files are archived")
		w.place.archiveAll()
	default:
		kind := []string{"Z" + changesSuffix, changesPrefix, backupPrefix, "nothing"}[w.rng.IntN(4)]
		w.note("there is no space for %s", kind)
		w.place.lacksRoom = func(name string) bool { return strings.Contains(name, kind) }
	}
}

// moveFolder adopts a folder with new keys, or releases it.
func (w *world) moveFolder(folder string) {
	if w.folders[folder].In == ownership.Ringkv {
		if w.rng.IntN(2) == 0 {
			w.runInterim()
		}
		w.pass(time.Second)
		w.note("%s is released", folder)
		w.move(folder, ownership.Consul, w.now)
		return
	}
	for i := range 3 {
		w.write(fmt.Sprint(folder, i), w.now-time.Second/4, []string{"", "copied " + w.now.String()}[w.rng.IntN(2)])
	}
	w.pass(time.Minute)
	w.note("%s is adopted", folder)
	w.move(folder, ownership.Ringkv, w.now)
}

// record takes the outcome of a run that ends at a time, and reports whether it has saved its changes.
func (w *world) record(kind string, saved SavedChanges, end time.Time, err error) bool {
	w.note("%s of %s: %q, %v, %v", kind, end.Format(changesTimeLayout), saved.File.Name, saved.ErrGap() != nil, err)
	for _, earlier := range w.onRelease {
		if earlier.ErrGap() != nil {
			w.reported = append(w.reported, [2]time.Time{earlier.GapFrom, earlier.From})
		}
	}
	w.onRelease = nil
	if err != nil && !blobstore.IsFull(err) {
		w.t.Fatal(err)
	} else if err != nil {
		if len(w.place.names(changesPrefix)) == 0 { // otherwise a later run has to save these changes, or report a gap
			w.reported = append(w.reported, [2]time.Time{noon, end})
		}
		return false
	}
	if saved.ErrGap() != nil {
		w.reported = append(w.reported, [2]time.Time{saved.GapFrom, saved.From})
	}
	if end.After(w.savedTo) {
		w.savedTo = end
	}
	return saved.File.Name != ""
}

func (w *world) runInterim() bool {
	saved, err := SaveInterim(w.t.Context(), w.place, nil, w.source(w.now))
	isSaved := w.record("an interim run", saved.SavedChanges, noon.Add(w.now), err)
	if err == nil && saved.LacksBase {
		end := noon.Add(w.now)
		w.pass(time.Second)
		if !w.finish(w.export(w.now)) {
			w.reported = append(w.reported, [2]time.Time{saved.From, end})
		}
	}
	return isSaved
}

// advanceSlowBackup lets some running backup read its changes, or else store its files.
func (w *world) advanceSlowBackup() {
	i := w.rng.IntN(len(w.running))
	b := w.running[i]
	hasMoved := string(b.from.About.Folders) != string(w.source(w.now).About.Folders)
	if b.changes == nil && !hasMoved {
		w.note("a slow backup reads its changes")
		b.draftChanges()
		return
	}
	w.running = slices.Delete(w.running, i, i+1)
	if b.changes != nil { // otherwise the command would start over
		w.finish(b)
	}
}

// finish stores a backup's files, and prunes. It reports whether it has saved its changes.
func (w *world) finish(b *fakeBackup) bool {
	if b.changes == nil {
		b.draftChanges()
	}
	made := b.from.About.Time
	saved, err := b.publish()
	isSaved := w.record("a backup", saved, made, err)
	if name := nameAt(made, false); w.place.files[name] != nil {
		_, err = Prune(w.t.Context(), Source{Place: w.place, Name: name}, made, worldKeepDays)
	} else {
		_, err = FreeSpace(w.t.Context(), w.place, b.draft, made, worldKeepDays)
	}
	if err != nil {
		w.t.Fatal(err)
	}
	if w.rng.IntN(2) == 0 {
		w.place.lacksRoom = nil
	}
	return isSaved
}

// check brings the archived files back, and restores each time of the ledger.
func (w *world) check() {
	w.place.archived = nil
	for _, at := range slices.Sorted(maps.Keys(w.ledger)) {
		t := noon.Add(at)
		if at < w.now-worldKeepDays*24*time.Hour || t.After(w.savedTo) {
			continue
		}
		isReported := slices.ContainsFunc(w.reported, func(span [2]time.Time) bool { return t.After(span[0]) && !t.After(span[1]) })
		got, err := w.keysAt(at)
		if (err != nil && !isReported) || (err == nil && got != w.ledger[at]) {
			w.t.Errorf("the keys of %s are %q (%v), want %q", t.Format(changesTimeLayout), got, err, w.ledger[at])
		}
	}
}
