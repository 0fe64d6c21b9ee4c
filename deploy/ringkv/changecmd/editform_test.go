package changecmd

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"ringkv/deploy/ringkv/internal/clitest"
)

func TestEditKeepsTheFormOfAValue(t *testing.T) {
	clitest.Serial(t)
	saved := filepath.Join(t.TempDir(), "saved")
	t.Setenv("VISUAL", "cp "+saved)
	clitest.WithCluster(t, clitest.SmallCluster, func(t *testing.T, c clitest.Cluster) {
		for _, tt := range []struct{ old, saved, stored, warning string }{
			{"5432", "5433\r\n", "5433", ""},
			{"5432", "\ufeff5433\r\n", "5433", "saved UTF-8 with a byte order mark"},
			{"5432", "\ufeff5432", "5432", "saved UTF-8 with a byte order mark"},
			{"[1]", "\ufeff[2]", "[2]", "saved UTF-8 with a byte order mark"},
			{"\ufeffa", "b", "\ufeffb", "in place of UTF-8 with a byte order mark"},
			{"\ufeffa", "a", "a", ""},
			{"a\nb\n", "a\r\nc\r\n", "a\nc\n", "with CRLF"},
			{"a\r\nb\r\n", "a\r\nc\n", "a\r\nc\r\n", "with LF"},
			{"a\r\nb\r\n", "a\nb\n", "a\nb\n", ""},
			{"a\r\nb\n", "a\r\nc\n", "a\r\nc\n", ""},
			{"a\r\nb\n", "a\nc\n", "a\nc\n", "both LF and CRLF"},
			{"a", "\xff\xfeb\x00\r\x00\n\x00", "b", "UTF-16"},
			{"a", "\xfe\xff\x00b", "b", "UTF-16"},
			{"\ufeffé", "\xe9", "\xe9", "has saved 8-bit text"},
			{"\xe9", "a\x00", "a\x00", "has saved binary data"},
			{"\xe9=1\r\nb", "\xe9=2\nb\n", "\xe9=2\r\nb", "with LF"},
			{"\xe9=1", "é=2", "é=2", "has saved UTF-8"},
			{"\xe9=1", "e=1", "e=1", ""},
			{"\xfe\xff\x00a", "\xfe\xff\x00b\x00\n", "\xfe\xff\x00b", ""},
			{"\xff\xfea\x00\n\x00", "\xff\xfeb\x00\n\x00", "\xff\xfeb\x00\n\x00", ""},
			{"\xff\xfea\x00\n\x00", "b\n", "b\n", "was UTF-16LE"},
			{"\x00\n", "\ufeff\x00\r\n", "\ufeff\x00\r\n", ""},
			{"a\n", "", "", "the file is empty"},
			{"a\n", "\ufeff\r\n", "\n", "the file is empty"},
			{"a", "a", "a", "code --wait"},
		} {
			c.Put("/kv/k", "", []byte(tt.old))
			if err := os.WriteFile(saved, []byte(tt.saved), 0o600); err != nil {
				t.Fatal(err)
			}
			status, _, errs := c.Ringkv("edit", "k")
			if got := c.Expect(0, "", "get", "k"); status != 0 || got != tt.stored ||
				!strings.Contains(errs, tt.warning) || (tt.warning == "" && strings.Contains(errs, "the editor")) {
				t.Errorf("%q: exit status %d, and the value %q:\n%s", tt, status, got, errs)
			}
		}
		c.Put("/kv/k", "", []byte("é"))
		clitest.WriteFile(t, saved, []byte("\xe9"))
		c.Expect(1, "the old value was plain UTF-8", "edit", "k")
		clitest.WriteFile(t, saved, []byte("a\x00"))
		c.Expect(1, "it is binary data", "edit", "k")
		c.Expect(1, "space", "edit", "app /k")
		c.Expect(0, "", "put", "folder/", "")
		c.Expect(0, "ends in a slash", "edit", "folder/")
	})
}
