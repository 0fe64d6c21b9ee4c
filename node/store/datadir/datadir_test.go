package datadir

import (
	"encoding/json"
	"errors"
	"math"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"ringkv/node/store"
	"ringkv/node/store/disk"
	"ringkv/node/store/disk/faulty"
	"ringkv/node/store/internal/reserve"
)

// openOn is Open on a disk that nobody else has.
func openOn(d disk.Disk, id string) (*Dir, error) {
	dir := &Dir{disk: d}
	return dir, dir.prepare(id)
}

func mustOpen(t *testing.T, d disk.Disk, id string) *Dir {
	t.Helper()
	dir, err := openOn(d, id)
	if err != nil {
		t.Fatalf("openOn(%q): %v", id, err)
	}
	return dir
}

func mustClose(t *testing.T, dir *Dir) {
	t.Helper()
	if err := dir.Close(); err != nil {
		t.Fatal(err)
	}
}

func TestKeepsItsIdentity(t *testing.T) {
	path := filepath.Join(t.TempDir(), "made", "with", "parents")
	dir, err := Open(path, "")
	if err != nil {
		t.Fatal(err)
	}
	first := dir.Identity()
	if !strings.HasPrefix(first.Node, "node-") || len(first.Disk) != 16 || first.Created.IsZero() {
		t.Errorf("Identity() = %+v, want one that was made up", first)
	}
	if _, err := Open(path, ""); !errors.Is(err, ErrInUse) {
		t.Errorf("Open while it is open: %v, want %v", err, ErrInUse)
	}
	mustClose(t, dir)
	for _, id := range []string{"", first.Node} {
		if dir, err = Open(path, id); err != nil {
			t.Fatal(err)
		}
		if dir.Identity() != first {
			t.Errorf("Open(%q).Identity() = %+v, want %+v", id, dir.Identity(), first)
		}
		mustClose(t, dir)
	}
	for range 2 { // the lock isn't held after the refusal
		if _, err := Open(path, "another"); !errors.Is(err, ErrWrongNode) {
			t.Errorf("Open as another node: %v, want %v", err, ErrWrongNode)
		}
	}
}

func TestTwoDirectoriesNeverShareADisk(t *testing.T) {
	a, b := mustOpen(t, faulty.New(), "n1"), mustOpen(t, faulty.New(), "n1")
	if a.Identity().Disk == b.Identity().Disk {
		t.Errorf("both are disk %s", a.Identity().Disk)
	}
}

// TestAnIdentityOnceSeenIsKept cuts the power right after Open. Other nodes may know the identity
// already, so it must come back.
func TestAnIdentityOnceSeenIsKept(t *testing.T) {
	d := faulty.New()
	first := mustOpen(t, d, "").Identity()
	if again := mustOpen(t, d.PowerCut(faulty.KeepNone, nil), "").Identity(); again != first {
		t.Errorf("after a power cut Identity() = %+v, want %+v", again, first)
	}
}

// TestSurvivesPowerCutAtEveryOperation cuts the power at each step of the first opening, and of the
// second.
func TestSurvivesPowerCutAtEveryOperation(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	d := faulty.New()
	var known *Identity
	states := 0
	d.Before(func(op faulty.Op) error {
		if !op.Changes() {
			return nil
		}
		for _, keep := range []faulty.Keep{faulty.KeepNone, faulty.KeepHalf, faulty.KeepAll,
			faulty.KeepTorn, faulty.KeepTorn, faulty.KeepTorn} {
			states++
			again := mustOpen(t, d.PowerCut(keep, rng), "n1").Identity()
			if known != nil && again != *known {
				t.Errorf("after a power cut before %s %s Identity() = %+v, want %+v", op.Kind,
					op.Name, again, *known)
			}
		}
		return nil
	})
	for range 2 {
		identity := mustOpen(t, d, "n1").Identity()
		known = &identity
	}
	if states < 50 {
		t.Errorf("%d states were tried, want at least 50", states)
	}
}

func TestRefusesWhatItCannotBelieve(t *testing.T) {
	d := faulty.New()
	first := mustOpen(t, d, "n1").Identity()
	d = d.Clone()
	whole := d.Bytes(identityFile)
	for at := range whole {
		for bit := range 8 {
			damaged := append([]byte{}, whole...)
			damaged[at] ^= 1 << bit
			c := d.Clone()
			c.Put(identityFile, damaged)
			dir, err := openOn(c, "")
			got := dir.Identity()
			if got.History.After(first.History) { // damaged, so it begins now
				got.History = first.History
			}
			if err == nil && got != first {
				t.Fatalf("bit %d of byte %d flipped: Identity() = %+v, want %+v", bit, at,
					dir.Identity(), first)
			}
			if err != nil && !errors.Is(err, ErrDamaged) && !errors.Is(err, store.ErrFormat) {
				t.Fatalf("bit %d of byte %d flipped: %v, want %v", bit, at, err, ErrDamaged)
			}
		}
	}
	for what, hurt := range map[string]func(c *faulty.Disk){
		"cut short": func(c *faulty.Disk) { c.Put(identityFile, whole[:40]) },
		"empty":     func(c *faulty.Disk) { c.Put(identityFile, nil) },
		"NUL":       func(c *faulty.Disk) { c.Put(identityFile, make([]byte, len(whole))) },
		"missing beside data": func(c *faulty.Disk) {
			c.Put("segment-00000001.jsonl", []byte("data"))
			if err := c.Drop(identityFile); err != nil {
				t.Fatal(err)
			}
		},
	} {
		c := d.Clone()
		hurt(c)
		if _, err := openOn(c, ""); !errors.Is(err, ErrDamaged) {
			t.Errorf("%s: %v, want %v", what, err, ErrDamaged)
		}
	}
}

func TestRefusesOtherFormats(t *testing.T) {
	for _, other := range []int{format - 1, finalFormat + 1} {
		d := faulty.New()
		s := stored{Format: other, Node: "n1", Disk: "d"}
		s.CRC = s.sum()
		text, err := json.Marshal(s)
		if err != nil {
			t.Fatal(err)
		}
		d.Put(identityFile, text)
		if _, err := openOn(d, ""); !errors.Is(err, store.ErrFormat) {
			t.Errorf("format %d: Open: %v, want %v", other, err, store.ErrFormat)
		}
	}
}

func TestAFinalUpgradeStaysFinal(t *testing.T) {
	d := faulty.New()
	want := mustOpen(t, d, "n1").Identity()
	if want.IsUpgradeFinal || !strings.Contains(string(d.Bytes(identityFile)), `"format": 2,`) {
		t.Fatalf("the last release can't open a new directory: %s", d.Bytes(identityFile))
	}
	if err := want.RecordFinalUpgrade(d); err != nil {
		t.Fatal(err)
	}
	d = d.PowerCut(faulty.KeepNone, rand.New(rand.NewPCG(1, 2)))
	want.IsUpgradeFinal = true
	for range 2 { // each start writes the file again
		if got := mustOpen(t, d, "").Identity(); got != want {
			t.Errorf("Identity() = %+v, want %+v", got, want)
		}
	}
	if _, err := mustOpen(t, d, "").SetAside(); err != nil {
		t.Fatal(err)
	}
	if text := string(d.Bytes(identityFile)); !strings.Contains(text, `"format": 3,`) {
		t.Errorf("the last release can open the directory: %s", text)
	}
}

func TestProvesThatTheDiskTakesWrites(t *testing.T) {
	d := faulty.New()
	mustOpen(t, d, "n1")
	d.Before(func(op faulty.Op) error {
		if op.Kind == "write" {
			return syscall.EROFS
		}
		return nil
	})
	if _, err := openOn(d, "n1"); !errors.Is(err, syscall.EROFS) {
		t.Errorf("Open of a disk that can't be written: %v, want %v", err, syscall.EROFS)
	}
}

// TestSetsDataAside cuts the power at each step of SetAside. The directory then belongs to the old
// node with all of its files, or to a new one, and no file is ever gone.
func TestSetsDataAside(t *testing.T) {
	d := faulty.New()
	dir := mustOpen(t, d, "n1")
	old := dir.Identity()
	d.Put("segment-00000001.jsonl", []byte("data"))
	d.Put("hint-00000001.bin", []byte("hint"))
	rng := rand.New(rand.NewPCG(1, 2))
	states := map[bool]int{}
	check := func(c *faulty.Disk) {
		t.Helper()
		again := mustOpen(t, c, "")
		changed := again.Identity().Disk != old.Disk
		states[changed]++
		if again.Identity().Node != "n1" || again.Identity() == old == changed {
			t.Errorf("Identity() = %+v, want n1 as before or with a new disk", again.Identity())
		}
		for _, name := range c.Names() {
			if strings.HasPrefix(name, "segment-") == changed && strings.HasSuffix(name, ".jsonl") {
				t.Errorf("changed %v, but there is %s", changed, name)
			}
		}
		if all := strings.Join(c.Names(), " "); !strings.Contains(all, "segment-00000001.jsonl") ||
			!strings.Contains(all, "hint-00000001.bin") {
			t.Errorf("files are gone: %s", all)
		}
	}
	d.Before(func(op faulty.Op) error {
		for range 4 {
			check(d.PowerCut(faulty.KeepTorn, rng))
		}
		return nil
	})
	prefix, err := dir.SetAside()
	if err != nil {
		t.Fatal(err)
	}
	d.Before(nil)
	check(d.Clone())
	if got := string(d.Bytes(prefix + "segment-00000001.jsonl")); got != "data" {
		t.Errorf("%ssegment-00000001.jsonl = %q, want the data", prefix, got)
	}
	if states[true] < 10 || states[false] < 10 {
		t.Errorf("%v states, want some of both", states)
	}
}

func TestSetsDataAsideOnAFullDisk(t *testing.T) {
	d := faulty.New()
	d.Resize(1 << 20)
	dir := mustOpen(t, d, "n1")
	d.Put(reserve.Name, make([]byte, 64<<10))
	d.Occupy(math.MaxInt64)
	if _, err := dir.SetAside(); err != nil {
		t.Error(err)
	}
}

// A new node has to store who it is. One that has done so needs no room to start.
func TestOnlyAKnownNodeStartsOnAFullDisk(t *testing.T) {
	d := faulty.New()
	full := func(op faulty.Op) error {
		if op.Kind == "write" {
			return syscall.ENOSPC
		}
		return nil
	}
	d.Before(full)
	if err := (&Dir{disk: d}).prepare("n1"); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("a new node on a full disk: %v, want no space left", err)
	}
	d.Before(nil)
	first := mustOpen(t, d, "n1").Identity()
	d.Before(full)
	if again := mustOpen(t, d, "n1").Identity(); again != first {
		t.Errorf("Identity() = %+v on a full disk, want %+v", again, first)
	}
}

// The node.json of 0.2 has neither history nor short_ceilings.
func TestNoticesThatAnOlderProgramHasRun(t *testing.T) {
	d := faulty.New()
	first := mustOpen(t, d, "n1").Identity()
	if again := mustOpen(t, d, "n1").Identity(); again != first {
		t.Errorf("Identity() = %+v after a restart, want %+v", again, first)
	}
	var members map[string]any
	if err := json.Unmarshal(d.Bytes(identityFile), &members); err != nil {
		t.Fatal(err)
	}
	delete(members, "history")
	delete(members, "history_crc")
	delete(members, "short_ceilings")
	text, err := json.Marshal(members)
	if err != nil {
		t.Fatal(err)
	}
	d.Put(identityFile, text)
	after := mustOpen(t, d, "n1")
	if since := after.Identity().History; !since.After(first.History) {
		t.Errorf("old values are kept since %v, want a time after %v", since, first.History)
	}
	if !after.AfterOlderRelease() || mustOpen(t, d, "n1").AfterOlderRelease() {
		t.Error("AfterOlderRelease should be true at the first start after an older program, and only then")
	}
}

// The engine may refuse to start, and has to find all as it was then.
func TestLeavesTheEnginesFiles(t *testing.T) {
	d := faulty.New()
	mustOpen(t, d, "n1")
	half := "segment-00000001.jsonl" + disk.TempSuffix
	d.Put(half, []byte("half"))
	mustOpen(t, d, "n1")
	if string(d.Bytes(half)) != "half" {
		t.Errorf("%s is gone before the engine has seen it", half)
	}
}

// Old values keep their names when data is set aside. So they still go in time, or on a full disk.
func TestOldValuesAreNotSetAside(t *testing.T) {
	d := faulty.New()
	dir := mustOpen(t, d, "n1")
	d.Put("history.json", []byte("old"))
	d.Put("past-1.jsonl", []byte("old"))
	if _, err := dir.SetAside(); err != nil {
		t.Fatal(err)
	}
	if d.Bytes("past-1.jsonl") == nil || d.Bytes("history.json") != nil {
		t.Errorf("there are %q, want past-1.jsonl, and no history.json", d.Names())
	}
}
