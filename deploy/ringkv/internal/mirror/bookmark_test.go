package mirror

import (
	"testing"
	"time"

	"ringkv/gateway/formats/checkpoint"
)

func TestOnlyOnceUsesTheBookmarkOfALargeCompleteCopy(t *testing.T) {
	for name, edit := range map[string]func(*run){
		"":                        func(*run) {},
		"a service":               func(r *run) { r.Once = false },
		"a small copy":            func(r *run) { r.at.Keys = smallCopy },
		"a partial batch":         func(r *run) { r.at.Partial = true },
		"a refused deletion":      func(r *run) { r.at.DeletionRefused = true },
		"no comparison for a day": func(r *run) { r.at.Equal = time.Now().Add(-25 * time.Hour) },
	} {
		r := &run{Once: true, at: checkpoint.Checkpoint{Keys: smallCopy + 1, Equal: time.Now(), Bookmark: "b"}}
		edit(r)
		if got := r.usableBookmark(); (got == "b") != (name == "") {
			t.Errorf("with %q, the bookmark is %q", name, got)
		}
	}
}
