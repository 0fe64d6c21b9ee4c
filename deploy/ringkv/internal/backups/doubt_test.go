package backups

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"syscall"
	"testing"

	"filippo.io/age"

	"ringkv/deploy/ringkv/internal/blobstore"
)

// A timeline makes backups of different days in one place.
type timeline struct {
	t       *testing.T
	in      *memory
	to      Recipients
	newest  Source
	draft   *Draft // of the last call of add
	padding int    // bytes of the large value in the next backups, besides the usual ones
	cluster string // the ID in the next backups; empty as from a gateway of release 0.4
}

// eachTimeline runs a test with plain backups, and with encrypted ones whose private key it lacks.
func eachTimeline(t *testing.T, test func(*testing.T, *timeline)) {
	public, _ := newKey(t)
	for name, to := range map[string]Recipients{"plain": nil, "encrypted": public} {
		t.Run(name, func(t *testing.T) { test(t, &timeline{t: t, in: newMemory(), to: to}) })
	}
}

// forgotten stands for the age of a first backup that the cluster no longer knows.
const forgotten = -1

// add makes a backup some days ago, of a cluster whose first one was firstAgo days ago. One value fills most of each
// file, so sizes tell nothing.
func (l *timeline) add(ago, firstAgo, keys int) (name string) {
	draft, err := NewDraft(l.to)
	if err != nil {
		l.t.Fatal(err)
	}
	defer draft.Close()
	value := make([]byte, 15<<10+l.padding)
	_, _ = rand.Read(value) // it never fails
	for i := 0; i < keys && err == nil; i++ {
		err, value = draft.Add(fmt.Appendf(nil, `{"key":"%04d","value":"-%x"}`+"\n", i, value)), nil
	}
	about := Manifest{Cluster: l.cluster, Time: noon.AddDate(0, 0, -ago)}
	if firstAgo != forgotten {
		about.FirstBackup = noon.AddDate(0, 0, -firstAgo)
	}
	if err == nil {
		name, err = draft.Publish(l.t.Context(), l.in, about)
	}
	l.draft = draft
	if err != nil && l.in.putErr == nil {
		l.t.Fatal(err)
	}
	l.newest = Source{Place: l.in, Name: name}
	return name
}

func (l *timeline) wantKept(names ...string) {
	l.t.Helper()
	_, err := Prune(l.t.Context(), l.newest, noon, 7)
	if got := slices.Sorted(maps.Keys(l.in.files)); err != nil || !slices.Equal(got, names) {
		l.t.Errorf("the place has %q (%v), want %q", got, err, names)
	}
}

func (l *timeline) wantDoubt(name string, want bool) {
	l.t.Helper()
	if got := fmt.Sprint(Doubts(l.t.Context(), l.newest, noon)); strings.Contains(got, name) != want {
		l.t.Errorf("the doubts are %s; want them to name %s: %t", got, name, want)
	}
}

func TestTheLastWholeBackupWithManyMoreKeysStays(t *testing.T) {
	eachTimeline(t, func(_ *testing.T, l *timeline) {
		good, cut, newest := l.add(9, 10, 300), l.add(8, 10, 300), l.add(0, 10, 1)
		l.in.files[cut] = l.in.files[cut][:len(l.in.files[cut])-1]
		l.wantDoubt(good, true)
		l.wantKept(good, newest)
	})
}

func TestOnlyAVerifiedBackupDisplacesAllEarlierOnes(t *testing.T) {
	for _, keys := range []int{1, 300} { // as much larger ones, and as predecessors
		eachTimeline(t, func(_ *testing.T, l *timeline) {
			l.add(17, 17, 300)
			good := l.add(14, 17, 300)
			for i, offset := range []int{150, 250, 400, 5000, 15_000} { // in age's header, too
				l.in.files[l.add(13-i, 17, 300)][offset]++
			}
			l.wantKept(good, l.add(0, 0, keys))
		})
	}
}

// Without their labels, encrypted files look like backups of release 0.4.
func TestFilesThatCannotBeVerifiedDisplaceNoWholeBackup(t *testing.T) {
	public, _ := newKey(t)
	for _, keys := range []int{1, 321} {
		l := &timeline{t: t, in: newMemory(), to: public, cluster: "lost"}
		l.add(15, 15, 300)
		names := []string{l.add(14, 15, 300)}
		for ago := 13; ago > 8; ago-- {
			names = append(names, l.add(ago, 15, 300))
			l.in.files[names[len(names)-1]][ageLabelOffset]++
		}
		l.cluster = "new"
		l.wantKept(append(names, l.add(0, 0, keys))...)
	}
}

// Any one of them may be the only whole one.
func TestAllEncryptedBackupsOfRelease04OutlastALoss(t *testing.T) {
	public, _ := newKey(t)
	l := &timeline{t: t, in: newMemory(), to: public, cluster: "new"}
	var names []string
	for ago := 14; ago > 8; ago-- {
		var file bytes.Buffer
		encrypted, err := age.Encrypt(&file, public...)
		if err == nil {
			_, err = encrypted.Write(zip(twoKeys))
		}
		if err != nil || encrypted.Close() != nil {
			t.Fatal("can't encrypt:", err)
		}
		name := nameAt(noon.AddDate(0, 0, -ago), true)
		l.in.files[name], names = file.Bytes(), append(names, name)
	}
	l.wantKept(append(names, l.add(0, 0, 2))...)
	if p, _ := Prune(t.Context(), l.newest, noon, 7); !slices.Equal(p.Predecessors, []Spared{{names[5], 5}}) {
		t.Errorf("Prune names %v", p.Predecessors)
	}
}

func TestTheLastBackupOfAPredecessorStays(t *testing.T) {
	for _, keys := range []int{9, 10, 11} {
		eachTimeline(t, func(_ *testing.T, l *timeline) {
			l.add(10, 10, keys)
			last, _, second, newest := l.add(9, 10, keys), l.add(8, 8, 10), l.add(6, 8, 10), l.add(0, 8, 10)
			l.wantDoubt(last, keys > 10)
			l.wantKept(last, second, newest)
		})
	}
}

func TestAPredecessorStaysWhateverItsSuccessorKnowsOfItsFirstBackup(t *testing.T) {
	for _, firstAgo := range []int{forgotten, 400} { // by release 0.4, or with a clock that was behind
		l := &timeline{t: t, in: newMemory(), cluster: "lost"}
		last := l.add(9, 9, 11)
		l.cluster = "new"
		l.add(400, 400, 10)
		l.wantKept(last, l.add(0, firstAgo, 10))
		l.wantDoubt(last, true)
	}
}

func TestAPredecessorWithoutALabelOutlastsABackupByRelease04(t *testing.T) {
	for _, cluster := range []string{"new", ""} {
		l := &timeline{t: t, in: newMemory(), cluster: cluster}
		last, between := nameAt(noon.AddDate(0, 0, -9), false), nameAt(noon.AddDate(0, 0, -1), false)
		l.in.files[last], l.in.files[between] = zip(twoKeys), zip(twoKeys)
		l.wantKept(last, l.add(2, 2, 2), between, l.add(0, forgotten, 2))
	}
}

// A lagging place doesn't list one of its files yet.
type lagging struct {
	*memory
	missing string
}

func (p lagging) List(ctx context.Context, names blobstore.Range, do func(blobstore.File) bool) error {
	return p.memory.List(ctx, names, func(f blobstore.File) bool { return f.Name == p.missing || do(f) })
}

func TestPruneBeforeTheNewBackupIsListed(t *testing.T) {
	l := &timeline{t: t, in: newMemory()}
	large, _, last, newest := l.add(10, 10, 300), l.add(9, 10, 1), l.add(8, 10, 1), l.add(0, 0, 1)
	l.newest.Place = lagging{l.in, newest}
	l.wantKept(large, last, newest)
}

func TestABackupOfTheSameClusterIsNoPredecessorWhateverItsDate(t *testing.T) {
	eachTimeline(t, func(_ *testing.T, l *timeline) {
		l.add(9, 1, 10)
		l.wantKept(l.add(0, 1, 10))
	})
}

func TestABackupThatCannotBeReadJustNowIsNotDeleted(t *testing.T) {
	l := &timeline{t: t, in: newMemory()}
	unread := nameAt(noon.AddDate(0, 0, -9), false)
	l.in.files[unread] = zip(twoKeys)
	newest := l.add(0, 10, 1)
	l.in.readErr = errors.New("connection reset")
	_, err := Prune(t.Context(), l.newest, noon, 7)
	if wantError(t, "Prune", err, "connection reset. No backup was deleted"); l.in.files[unread] == nil {
		t.Error("it was deleted")
	}
	l.in.readErr = fs.ErrPermission
	l.wantKept(newest)
}

func TestNoNumberOfBadFilesDisplacesAWholeBackup(t *testing.T) {
	eachTimeline(t, func(_ *testing.T, l *timeline) {
		good := l.add(30, 30, 300)
		file := l.in.files[good]
		bad := [][]byte{file[:1500], append(slices.Clone(file), "junk"...), []byte(strings.Repeat(twoKeys, 1000))}
		for i := range 9 {
			l.in.files[nameAt(noon.AddDate(0, 0, i-20), l.to != nil)] = bad[i%len(bad)]
		}
		l.wantKept(good, l.add(0, 30, 1))
	})
}

func TestAPredecessorOutlastsASecondLoss(t *testing.T) {
	eachTimeline(t, func(_ *testing.T, l *timeline) {
		l.wantKept(l.add(9, 9, 300), l.add(1, 1, 200), l.add(0, 0, 200))
	})
}

func TestPeaksOfKeysAndOfBytesInTurnSpareOnlyOneBackup(t *testing.T) {
	l := &timeline{t: t, in: newMemory()}
	var many string
	for ago := 14; ago > 8; ago -= 2 {
		l.padding = 20 << 10
		l.add(ago, 14, 1)
		l.padding = 0
		many = l.add(ago-1, 14, 10)
	}
	l.padding = 20 << 10
	l.wantKept(many, l.add(0, 14, 1))
}

func TestAPredecessorThatWasWipedBeforeItsLoss(t *testing.T) {
	l := &timeline{t: t, in: newMemory()}
	full, wiped, newest := l.add(9, 9, 300), l.add(8, 9, 1), l.add(0, 0, 200)
	l.wantDoubt(full, true)
	l.wantKept(full, wiped, newest)
}

func TestAStandInForABackupThatHasNotExpiredStaysQuietly(t *testing.T) {
	public, _ := newKey(t)
	l := &timeline{t: t, in: newMemory(), to: public}
	l.padding = 20 << 10
	names := []string{l.add(9, 9, 300), l.add(2, 9, 300)}
	for _, name := range names {
		l.in.files[name][ageLabelOffset]++ // so they can't be verified
	}
	l.padding = 0
	names = append(names, l.add(0, 9, 1))
	if p, err := Prune(t.Context(), l.newest, noon, 7); err != nil || p.Larger != nil {
		t.Errorf("Prune names %q (%v)", p.Larger, err)
	}
	l.wantKept(names...)
}

func TestABackupThatKnowsNothingOfItsClusterDisplacesNoPredecessor(t *testing.T) {
	l := &timeline{t: t, in: newMemory(), cluster: "lost"}
	last := l.add(9, 9, 300)
	l.cluster = ""
	l.wantKept(last, l.add(0, forgotten, 200))
}

func TestFreeSpaceKeepsWhatMayBeTheLastGoodBackup(t *testing.T) {
	for name, c := range map[string]struct {
		ago, keys []int // of the stored backups
		damaged   int   // the index of one that is cut short, or -1
		newKeys   int
		kept      []int
	}{
		"expired ones go":                  {[]int{22, 21, 20, 1}, []int{90, 90, 90, 90}, -1, 90, []int{3}},
		"the newest stays at any age":      {[]int{22, 21, 20}, []int{90, 90, 90}, -1, 90, []int{2}},
		"the newest whole one stays":       {[]int{22, 21, 1}, []int{90, 90, 90}, 2, 90, []int{1, 2}},
		"much larger than the new one":     {[]int{22, 21, 1}, []int{250, 250, 150}, -1, 100, []int{1, 2}},
		"much larger than the last stored": {[]int{22, 21, 1}, []int{250, 250, 100}, -1, 250, []int{1, 2}},
	} {
		t.Run(name, func(t *testing.T) {
			eachTimeline(t, func(t *testing.T, l *timeline) {
				var want []string
				for i, ago := range c.ago {
					stored := l.add(ago, 30, c.keys[i])
					if i == c.damaged {
						l.in.files[stored] = l.in.files[stored][:1000]
					}
					if slices.Contains(c.kept, i) {
						want = append(want, stored)
					}
				}
				l.in.putErr = syscall.ENOSPC
				l.add(0, 30, c.newKeys)
				_, err := FreeSpace(t.Context(), l.in, l.draft, noon, 7)
				if got := slices.Sorted(maps.Keys(l.in.files)); err != nil || !slices.Equal(got, want) {
					t.Errorf("the place has %q (%v), want %q", got, err, want)
				}
			})
		})
	}
}
