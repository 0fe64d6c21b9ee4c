package backups

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/deploy/ringkv/internal/blobstore"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
)

// threeMinutes makes a backup at noon, and then an interim file after each of three minutes. In each, the key a gets its number.
func threeMinutes(t *testing.T) *fakeHistory {
	h := newFakeHistory(t)
	h.backUp(0)
	for minute := range time.Duration(3) {
		h.write("a", minute*time.Minute+20*time.Second, fmt.Sprint(int(minute)))
		h.saveInterim((minute + 1) * time.Minute)
	}
	return h
}

func (h *fakeHistory) expectInterims(want int) {
	h.t.Helper()
	if got := h.place.names(interimMark); len(got) != want {
		h.t.Errorf("the place has the interim files %q, want %d", got, want)
	}
}

func (h *fakeHistory) latestTime() (time.Time, error) {
	from := Source{Place: h.place}
	if err := from.Choose(h.t.Context()); err != nil {
		h.t.Fatal(err)
	}
	return LatestTime(h.t.Context(), from)
}

func TestASlowBackupReplacesOnlyTheInterimFilesWithinItsTime(t *testing.T) {
	h := threeMinutes(t)
	slow := h.export(210 * time.Second)
	h.write("a", 220*time.Second, "meanwhile")
	h.saveInterim(4 * time.Minute)
	if _, err := slow.draftChanges().publish(); err != nil {
		t.Fatal(err)
	}
	h.expectInterims(1)
	if end, err := h.latestTime(); err != nil || !end.Equal(noon.Add(4*time.Minute)) {
		t.Errorf("the latest time is %v (%v), want the end of the interim file", end, err)
	}
	h.expectKeys(4*time.Minute, "a=meanwhile steady=s")
	if holes := h.expectLog("a=0 a=1 a=2 a=meanwhile").Holes; holes != nil {
		t.Errorf("the log has the holes %v", holes)
	}
	h.backUp(time.Hour)
	h.expectInterims(0)
}

func TestInterimFilesStayIfTheyHaveMoreThanTheHistory(t *testing.T) {
	for name, lose := range map[string]func(*fakeHistory){
		"a short history": func(h *fakeHistory) { h.begins = 150 * time.Second },
		"a dropped value": func(h *fakeHistory) { h.keys["a"][0].value = erased },
		"an exclusion":    func(h *fakeHistory) { h.excluded = Folders{"a"} },
		"no space": func(h *fakeHistory) {
			h.place.lacksRoom = func(name string) bool { return strings.HasPrefix(name, "changes-20261224T120000Z") }
		},
	} {
		for _, at := range []time.Duration{3 * time.Minute, time.Hour} {
			t.Run(fmt.Sprint(name, " ", at), func(t *testing.T) {
				h := threeMinutes(t)
				lose(h)
				if err := h.backUp(at).ErrGap(); err != nil {
					t.Error(err)
				}
				h.backUp(2 * time.Hour)
				h.expectInterims(3)
				h.expectLogOf(LogQuery{Since: afterNoon(0), Until: afterNoon(150 * time.Second)}, "a=0 a=1 a=2")
			})
		}
	}
}

func TestChangesAfterAGapNeedABackup(t *testing.T) {
	h := newFakeHistory(t)
	if !h.saveInterim(-time.Minute).LacksBase {
		t.Error("an empty place has a base")
	}
	h.backUp(0)
	if h.saveInterim(time.Minute).LacksBase {
		t.Error("a place with a backup has no base")
	}
	h.begins = 10 * time.Minute
	if first, second := h.saveInterim(11*time.Minute), h.saveInterim(12*time.Minute); first.ErrGap() == nil || !second.LacksBase {
		t.Errorf("after a gap, the results are %+v and %+v", first, second)
	} else if gap := first.ErrGap().Error(); !strings.Contains(gap, "was rebuilt") || !strings.Contains(gap, "raise -history") {
		t.Errorf("the gap's error is %q, want both of its possible causes", gap)
	}
	if _, err := h.latestTime(); err == nil || !strings.Contains(err.Error(), "add -at "+formatTime(noon.Add(time.Minute))) {
		t.Errorf("the latest time has the error %v, want one that names the time before the gap", err)
	}
	h.cluster = "two"
	h.backUp(13 * time.Minute)
	h.cluster = "three"
	if saved := h.saveInterim(14 * time.Minute); !saved.LacksBase || saved.File.Name != "" {
		t.Errorf("beside the backup of another cluster, the result is %+v", saved)
	}
}

func TestADoubtNamesTheLastTimeOfTheLostCluster(t *testing.T) {
	h := newFakeHistory(t)
	h.write("more", -time.Hour, "m")
	for hour := range time.Duration(3 * sampleSize) { // so that the doubt has to show in a sample
		h.cluster = fmt.Sprint(hour < 10)
		if hour == 10 {
			delete(h.keys, "more")
		}
		h.backUp(hour * time.Hour)
		if hour == 9 {
			h.saveInterim(9*time.Hour + time.Minute)
		}
	}
	newest := h.place.names(backupPrefix)[3*sampleSize-1]
	doubts := Doubts(t.Context(), Source{Place: h.place, Name: newest}, noon.AddDate(1, 0, 0))
	if want := "add -at " + formatTime(noon.Add(9*time.Hour+time.Minute)); !strings.Contains(fmt.Sprint(doubts), want) {
		t.Errorf("the doubts are %q, want %q", doubts, want)
	}
}

func TestAReaderStartsOverIfABackupReplacesItsFiles(t *testing.T) {
	for _, read := range []func(*fakeHistory){
		func(h *fakeHistory) { h.expectKeys(3*time.Minute, "a=2 steady=s") },
		func(h *fakeHistory) { h.expectLogOf(LogQuery{}, "a=0 a=1 a=2") },
	} {
		h := threeMinutes(t)
		h.place.afterList = func(names blobstore.Range) {
			if names.Prefix == changesPrefix {
				h.place.afterList = nil
				h.backUp(time.Hour)
			}
		}
		read(h)
	}
}

func TestAFileOfAClockThatWasAheadHidesNoOther(t *testing.T) {
	h := threeMinutes(t)
	h.saveInterim(48 * time.Hour)
	h.write("a", 250*time.Second, "later")
	h.saveInterim(4 * time.Minute)
	h.saveInterim(5 * time.Minute)
	if end, err := h.latestTime(); err != nil || !end.Equal(noon.Add(5*time.Minute)) {
		t.Errorf("the latest time is %v (%v), want that of the last run", end, err)
	}
	h.expectKeys(5*time.Minute, "a=later steady=s")
}

func TestChangesAreSavedBesideArchivedFiles(t *testing.T) {
	h := newFakeHistory(t)
	for hour := range time.Duration(3) {
		h.write("a", hour*time.Hour-time.Minute, fmt.Sprint(int(hour)))
		h.backUp(hour * time.Hour)
		h.place.archiveAll()
	}
	h.place.archived = nil
	if holes := h.expectLog("a=0 a=1 a=2").Holes; holes != nil {
		t.Errorf("the log has the holes %v", holes)
	}
}

func TestOnlyAnUnreadableFileWithinTheRequestedTimeIsAHole(t *testing.T) {
	h := newFakeHistory(t)
	h.to, h.identities = newKey(t)
	h.backUp(0)
	h.write("a", time.Hour-5*time.Second, "old key")
	h.backUp(time.Hour)
	h.to, _ = newKey(t)
	h.write("a", 90*time.Minute, "new key")
	h.backUp(2 * time.Hour)
	for _, archived := range [][]string{nil, h.place.names("T140000Z")} {
		h.place.archived = map[string]bool{}
		for _, name := range archived {
			h.place.archived[name] = true
		}
		for until, holes := range map[time.Duration]int{time.Hour - time.Second: 0, time.Hour + time.Second: 1} {
			if got := h.expectLogOf(LogQuery{Until: afterNoon(until)}, "a=old key").Holes; len(got) != holes {
				t.Errorf("the log until %v has the holes %v, want %d", until, got, holes)
			}
		}
		h.expectKeys(time.Hour-time.Second, "a=old key steady=s")
	}
}

func TestOnlyBackupsThatLeadNowhereAreDeadEnds(t *testing.T) {
	h := newFakeHistory(t)
	expect := func(what string, want int) {
		t.Helper()
		if got, err := CountDeadEnds(t.Context(), h.place, h.source(30*time.Minute).About); got != want || err != nil {
			t.Errorf("%s, there are %d dead ends (%v), want %d", what, got, err, want)
		}
	}
	for minute := range time.Duration(4) {
		h.backUp(minute * time.Minute)
	}
	expect("after a series of backups", 1)
	h.cluster = "two"
	expect("in a rebuilt cluster", 0)
	for minute, cluster := range []string{"two", "one", "two", "one", "two"} {
		h.cluster = cluster
		h.backUp(time.Duration(10+minute) * time.Minute)
	}
	expect("in a place that two clusters share", 3)
}

func TestEncryptedInterimFilesKeepPlainFilesOut(t *testing.T) {
	h := threeMinutes(t)
	if err := CheckPlain(t.Context(), h.place, "", noon.Add(4*time.Minute)); err != nil {
		t.Errorf("a plain place has the error %v", err)
	}
	h.to, _ = newKey(t)
	h.saveInterim(4 * time.Minute)
	if err := CheckPlain(t.Context(), h.place, "", noon.Add(5*time.Minute)); err == nil {
		t.Error("plain files may follow an encrypted interim file")
	}
}

// agedHistory returns a place that has a backup of each of some days, and a change file of each hour. Only the files of the
// last nine days have content. The last hour has interim files.
func agedHistory(t *testing.T, days time.Duration) (h *fakeHistory, now time.Duration) {
	const day = 24 * time.Hour
	h = newFakeHistory(t)
	h.backUp(0)
	first := h.place.files[nameAt(noon, false)]
	for ; now < 9*day; now += time.Hour {
		h.write("a", now+time.Minute, now.String())
		h.backUp(now + time.Hour)
		if now%day != 0 && now < 8*day {
			h.removeBackup(now)
		}
	}
	for range 59 {
		now += time.Minute
		h.saveInterim(now)
	}
	for ago := time.Hour; ago < (days-9)*day; ago += time.Hour {
		h.place.files[newChangeFile(noon.Add(-ago), noon.Add(time.Hour-ago), false, false).name] = nil
		if ago%day == 0 {
			h.place.files[nameAt(noon.Add(-ago), false)] = first
		}
	}
	return h, now
}

// commonReads returns what the minute's run, restore -check and log -from do in a place from agedHistory.
func commonReads(h *fakeHistory, place blobstore.Place, now time.Duration) map[string]func() error {
	ctx, from := h.t.Context(), Source{Place: place}
	readDay := func(end time.Duration) error {
		covered, err := ReadLog(ctx, from, LogQuery{Since: afterNoon(end - 24*time.Hour), Until: afterNoon(end)},
			func([]byte) error { return nil })
		if len(covered.Holes) > 0 {
			return covered.Holes[0]
		}
		return err
	}
	check := func(at record.Version) error {
		found, err := FetchAt(ctx, from, at, "")
		if err == nil {
			found.Close()
		}
		return err
	}
	return map[string]func() error{
		"the minute's run": func() error {
			if err := CheckPlain(ctx, place, "", noon.Add(now)); err != nil {
				return err
			}
			_, err := SaveInterim(ctx, place, nil, h.source(now+time.Minute))
			return err
		},
		"a check of the latest state": func() error {
			newest := from
			if err := newest.Choose(ctx); err != nil {
				return err
			}
			Doubts(ctx, newest, noon.Add(now))
			end, err := LatestTime(ctx, newest)
			if err != nil {
				return err
			}
			return check(record.At(end))
		},
		"a check of a thinned day": func() error { return check(afterNoon(97 * time.Hour)) },
		"the log of the last day":  func() error { return readDay(now) },
		"the log of an older day":  func() error { return readDay(36 * time.Hour) },
	}
}

func TestTheAgeOfAPlaceCostsFewRequests(t *testing.T) {
	tier.CI(t)
	synctest.Test(t, func(t *testing.T) {
		h, now := agedHistory(t, 3*365)
		h.place.latency = 30 * time.Millisecond
		for name, read := range commonReads(h, h.place, now) {
			began := time.Now()
			h.place.requests.Store(0)
			err := read()
			trips, requests := int(time.Since(began)/h.place.latency), h.place.requests.Load()
			mostTrips, mostRequests := 35, int64(250)
			if name == "the minute's run" {
				mostTrips, mostRequests = 10, 10
			}
			if err != nil || trips > mostTrips || requests > mostRequests {
				t.Errorf("%s takes %d round trips and %d requests (%v), want at most %d and %d", name, trips, requests, err,
					mostTrips, mostRequests)
			}
		}
	})
}
