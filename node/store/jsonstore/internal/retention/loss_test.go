package retention

import (
	"errors"
	"io/fs"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/protocol/asof"
	"ringkv/node/store/disk/faulty"
)

// failOn lets each call on the files with a prefix fail. With a nil error, it ends the fault.
func (n *node) failOn(prefix string, err error) {
	n.disk.Before(func(op faulty.Op) error {
		if strings.HasPrefix(op.Name, prefix) {
			return err
		}
		return nil
	})
}

func TestOnlyAnUnbrokenSeriesOfReadErrorsLosesAFile(t *testing.T) {
	for name, tt := range map[string]struct {
		errors   int
		interval time.Duration
		recovers bool // a read succeeds after each error
		want     asof.LossCause
	}{
		"for nine minutes":       {errors: 10, interval: time.Minute},
		"for ten minutes":        {errors: 11, interval: time.Minute, want: asof.UnreadableFile},
		"hours apart":            {errors: 3, interval: 2 * time.Hour},
		"with successes between": {errors: 20, interval: time.Minute, recovers: true},
	} {
		n := newNode(t)
		n.retain(1)
		f := n.Files()[0]
		var isLost bool
		for range tt.errors {
			n.run(tt.interval)
			var err error
			if isLost, err = n.ReadFailed(f); err != nil {
				t.Fatal(err)
			}
			if tt.recovers {
				n.ForgetFailures(f)
			}
		}
		n.restart(0)
		if got := n.LastLoss().Cause; got != tt.want || isLost != (tt.want != "") || isLost != (len(n.Files()) == 0) {
			t.Errorf("%s: the cause is %q, and %d files are left, want the cause %q", name, got, len(n.Files()), tt.want)
		}
	}
}

func TestAFileThatNoReadNeedsIsNoLoss(t *testing.T) {
	n := newNode(t)
	n.retain(3)
	files := n.Files()
	if err := errors.Join(n.Discard(files[2]), n.MarkLost(files[2])); err != nil || len(n.Files()) != 2 {
		t.Errorf("after a reader has missed a discarded file, %d files are left (%v)", len(n.Files()), err)
	}
	if err := errors.Join(n.MarkLost(files[1]), n.MarkLost(files[0])); err != nil || !n.LastLoss().Until.Equal(files[1].Time) {
		t.Errorf("after the loss of a file from before history begins, the loss is %+v (%v)", n.LastLoss(), err)
	}
}

func TestCompactionGivesUpHistoryOnlyIfRetriesAreHopeless(t *testing.T) {
	for name, tt := range map[string]struct {
		err      error
		after    time.Duration // since the first failure
		recovers bool          // in between
		want     asof.LossCause
	}{
		"a brief I/O error":   {err: syscall.EIO, after: lastingAfter - time.Second},
		"a lasting I/O error": {err: syscall.EIO, after: lastingAfter, want: asof.NotRetained},
		"two brief ones":      {err: syscall.EIO, after: day, recovers: true},
		"no descriptors":      {err: syscall.EMFILE, after: day},
		"no hard links":       {err: errors.ErrUnsupported, want: asof.NotRetained},
		"forbidden links":     {err: syscall.EPERM, want: asof.NotRetained},
		"a full disk":         {err: syscall.ENOSPC, want: asof.FullDisk},
	} {
		n := newNode(t)
		retain := func() error {
			n.disk.Before(func(op faulty.Op) error {
				if op.Kind == "link" {
					return tt.err
				}
				return nil
			})
			defer n.disk.Before(nil)
			return n.Retain([]Segment{{Name: "store.json", Number: 99, ID: "id"}})
		}
		before, _ := n.Extent()
		_ = retain() // the second call is checked
		if tt.recovers {
			n.retain(1)
		}
		n.run(tt.after)
		err := retain()
		since, _ := n.Extent()
		if got := n.LastLoss().Cause; got != tt.want || (err == nil) != (tt.want != "") || since.After(before) != (err == nil) {
			t.Errorf("%s: Retain = %v, with history since %v and the cause %q, want %q", name, err, since, got, tt.want)
		}
	}
}

func TestAStartGivesUpOnlyFilesThatStayUnreadable(t *testing.T) {
	for _, prefix := range []string{filePrefix, manifestName} {
		for lasts, files := range map[time.Duration]int{loadPatience / 2: 1, 2 * loadPatience: 0} {
			synctest.Test(t, func(t *testing.T) {
				n := newNode(t)
				n.retain(1)
				end := time.Now().Add(lasts)
				n.disk.Before(func(op faulty.Op) error {
					if op.Kind == "read" && strings.HasPrefix(op.Name, prefix) && time.Now().Before(end) {
						return syscall.EIO
					}
					return nil
				})
				n.restart(0)
				if len(n.Files()) != files || (n.LastLoss().Cause == "") != (files == 1) {
					t.Errorf("%s fails for %v: %d files are left, with the loss %+v", prefix, lasts, len(n.Files()), n.LastLoss())
				}
			})
		}
		for _, cause := range []error{fs.ErrPermission, syscall.EMFILE} {
			n := newNode(t)
			n.retain(1)
			n.failOn(prefix, cause)
			if err := New(n.options).Load(n.disk.Names()); !errors.Is(err, cause) {
				t.Errorf("%s fails with %v: Load = %v", prefix, cause, err)
			}
		}
	}
}

func TestAMissingManifestIsALossOnlyIfHistoryHadBegun(t *testing.T) {
	for name, tt := range map[string]struct {
		files       int
		beginsAgain bool // a release without history has used the disk
		want        asof.LossCause
	}{"files": {1, false, asof.LostFile}, "no files": {0, false, ""}, "files of an earlier history": {1, true, ""}} {
		n := newNode(t)
		n.retain(tt.files)
		n.segments++ // the store isn't new
		if tt.beginsAgain {
			began := n.wall.Add(time.Minute)
			n.configure = func(o *Options) { o.Began = began }
		} else if err := n.disk.Remove(manifestName); err != nil {
			t.Fatal(err)
		}
		if n.restart(time.Hour); n.LastLoss().Cause != tt.want || len(n.Files()) > 0 {
			t.Errorf("%s: the loss is %+v, and %d files are in use", name, n.LastLoss(), len(n.Files()))
		}
	}
}

// fillDisk lets no manifest be written.
func (n *node) fillDisk() { n.failOn(manifestName+".", syscall.ENOSPC) }

// The manifest that is left on a full disk must never claim a file that is gone, and must stay if it can.
func TestAFullDiskLeavesNoFalseManifest(t *testing.T) {
	for name, tt := range map[string]struct {
		listed, unlisted int // files from before and after the disk has filled
		evicted, want    int
	}{
		"a listed file is evicted":    {listed: 2, evicted: 1, want: 1},
		"an unlisted file is evicted": {listed: 1, unlisted: 2, evicted: 2, want: 0},
		"no file is evicted":          {listed: 1, unlisted: 1, want: 2},
	} {
		n := newNode(t)
		n.retain(tt.listed)
		n.fillDisk()
		n.retain(tt.unlisted)
		for range tt.evicted {
			n.evictOldest(syscall.ENOSPC)
		}
		evicted := n.LastEviction().Until
		n.disk.Before(nil)
		n.restart(0)
		if since, _ := n.Extent(); len(n.Files()) != tt.want || since.Before(evicted) {
			t.Errorf("%s: %d files are in use since %v, want %d since %v", name, len(n.Files()), since, tt.want, evicted)
		}
	}
}

func TestTheManifestCatchesUpOnceTheDiskHasSpace(t *testing.T) {
	n := newNode(t)
	n.retain(1)
	n.fillDisk()
	n.retain(1)
	n.disk.Before(nil)
	n.Trim()
	if err := n.disk.Remove(n.Files()[1].Name); err != nil {
		t.Fatal(err)
	}
	if n.restart(0); n.LastLoss().Cause != asof.LostFile {
		t.Errorf("after a file has gone missing, the loss is %+v", n.LastLoss())
	}
}
