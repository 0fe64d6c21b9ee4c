package backups

import (
	"path/filepath"
	"strings"
	"testing"

	"ringkv/deploy/ringkv/internal/blobstore"
)

func TestAMissingPlaceSaysWhatToName(t *testing.T) {
	missing, err := blobstore.Open(filepath.Join(t.TempDir(), "missing"), false)
	if err != nil {
		t.Fatal(err)
	}
	from := Source{Place: missing}
	if err := from.Choose(t.Context()); err == nil || !strings.Contains(err.Error(), "name the place") {
		t.Errorf("Choose = %v, want an error with the next step", err)
	}
}
