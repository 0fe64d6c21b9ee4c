package backups

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"ringkv/deploy/internal/place"
)

func TestAMissingPlaceSaysWhatToName(t *testing.T) {
	missing, err := place.Open(filepath.Join(t.TempDir(), "missing"), false)
	if err != nil {
		t.Fatal(err)
	}
	if _, _, err := Newest(t.Context(), missing, time.Now()); err == nil || !strings.Contains(err.Error(), "name the place") {
		t.Errorf("Newest = %v, want an error with the next step", err)
	}
}
