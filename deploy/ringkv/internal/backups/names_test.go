package backups

import (
	"io"
	"path/filepath"
	"strings"
	"testing"

	"ringkv/deploy/ringkv/internal/blobstore"
	"ringkv/deploy/ringkv/internal/output"
)

func TestAMissingPlaceSaysWhatToName(t *testing.T) {
	missing, err := blobstore.Open(&output.Console{Err: io.Discard}, filepath.Join(t.TempDir(), "missing"), false)
	if err != nil {
		t.Fatal(err)
	}
	from := Source{Place: missing}
	if err := from.Choose(t.Context()); err == nil || !strings.Contains(err.Error(), "name the place") {
		t.Errorf("Choose = %v, want an error with the next step", err)
	}
}
