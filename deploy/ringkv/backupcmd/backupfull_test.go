package backupcmd

import (
	"context"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"ringkv/deploy/ringkv/internal/blobstore"
	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/deploy/ringkv/internal/output"
)

// A smallVolume is a folder with space for two files.
type smallVolume struct{ blobstore.Place }

func (v smallVolume) Put(ctx context.Context, name string, content *io.SectionReader) error {
	if len(filesIn(v.String())) >= 2 {
		return syscall.ENOSPC
	}
	return v.Place.Put(ctx, name, content)
}

func TestBackupsResumeInAFullVolume(t *testing.T) {
	dir, gateway := t.TempDir(), rebuiltCluster("p")
	clitest.Hints(t)
	folder, err := blobstore.Open(&output.Console{Err: io.Discard}, dir, false)
	if err != nil {
		t.Fatal(err)
	}
	backUp := func(keepDays int, want ...string) error {
		t.Helper()
		_, _, err := clitest.Play(t, cli.Command{Prepare: func(*cli.Flags) cli.RunFunc {
			return func(ctx context.Context, c cli.Call) error {
				return (&backupRun{Call: c, place: smallVolume{folder}, keepDays: keepDays}).run(ctx)
			}
		}}, nil, gateway)
		if got := filesIn(dir); !slices.Equal(got, want) {
			t.Fatalf("the volume has %q (%v), want %q", got, err, want)
		}
		return err
	}
	if err := backUp(7, noonBackup); err != nil {
		t.Fatal(err)
	}
	clitest.WriteFile(t, filepath.Join(dir, oldBackup), clitest.ReadFile(t, filepath.Join(dir, noonBackup)))
	if err := backUp(0, oldBackup, noonBackup); !blobstore.IsFull(err) {
		t.Errorf("without -keep-days, the backup returns %v", err)
	}
	const next = "ringkv-20000101T120002Z.jsonl.gz"
	if err := backUp(7, noonBackup, next); err != nil {
		t.Errorf("beside an expired backup, the backup returns %v", err)
	}
	if err := backUp(7, noonBackup, next); err == nil || !strings.Contains(err.Error(), "add space") {
		t.Errorf("without an expired backup, the backup returns %v", err)
	}
}
