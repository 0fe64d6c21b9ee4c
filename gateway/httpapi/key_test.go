package httpapi

import (
	"path"
	"strings"
	"testing"
)

func FuzzCleanPath(f *testing.F) {
	for _, seed := range []string{"", "/", "//", ".", "./", "..", "../a", "./a", "a", "a/", "a//", "a//b", "/a/b/",
		"a/.", "a/./b", "a/..", "a/../", "/../a", "a/.b/", ".a", "a./b.."} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, p string) {
		want := path.Clean(p)
		if strings.HasSuffix(p, "/") && want != "/" {
			want += "/"
		}
		if got := CleanPath(p); got != want {
			t.Errorf("CleanPath(%q) = %q, want %q", p, got, want)
		}
	})
}
