package changecmd

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"

	"ringkv/deploy/ringkv/internal/clitest"
)

func TestTextInAnotherEncoding(t *testing.T) {
	text := "a=1\nname=café\n" + strings.Repeat("# more\n", 10) + "z=1\n"
	latin1 := func(text string) string { return strings.ReplaceAll(text, "é", "\xe9") }
	utf16 := func(text string) string {
		encoded, _ := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(text)
		return encoded
	}
	clitest.WithShell(t, clitest.SmallCluster, func(t *testing.T, s clitest.Shell) {
		for _, tt := range []struct {
			folder string
			encode func(string) string
			shown  string
		}{{"latin1/", latin1, `name=caf\xe9`}, {"utf16/", utf16, "name=café"}} {
			key, changed := tt.folder+"a.properties", tt.encode(strings.ReplaceAll(text, "=1", "=2"))
			s.SendToGateway("PUT", "/kv/"+key, tt.encode(text))
			s.SendToGateway("PUT", "/kv/other", changed)
			dir := clitest.DirWithFile(t, "a.properties", changed)
			bothChanges := `(?s)\+a=2\n +` + regexp.QuoteMeta(tt.shown) + `\n.*\+z=2\n`
			s.Run(1, bothChanges, "ringkv diff "+key+" other")
			s.Run(0, bothChanges, "ringkv apply -yes -check -p "+dir+" "+tt.folder)
			s.Run(0, bothChanges, "ringkv log -p "+key)

			for _, pattern := range [][]string{{"name"}, {"café$"}, {"-i", "CAFÉ"}, {`caf\xe9`}, {"caf\xe9"}, {"-F", tt.shown}} {
				s.ExpectExactly(0, key+":2:"+tt.shown+"\n", "", append(append([]string{"grep", "-n"}, pattern...), key)...)
			}
			s.ExpectExactly(1, "", "", "grep", "e9", key)
			s.Run(0, regexp.QuoteMeta(strings.ReplaceAll(tt.shown, `\`, `\\`)), "ringkv grep -json name "+key)

			exported := t.TempDir()
			s.Run(0, "", "ringkv export -dir "+exported+" "+tt.folder)
			if file, err := os.ReadFile(exported + "/a.properties"); string(file) != changed {
				t.Errorf("export -dir writes %q, %v, want %q", file, err, changed)
			}
			s.ExpectExactly(0, changed, "", "get", key)
		}
		s.SendToGateway("PUT", "/kv/utf8", strings.ReplaceAll(text, "=1", "=2"))
		s.Run(1, "UTF-8 becomes UTF-16LE\n$", "ringkv diff utf8 utf16/a.properties")
		s.SendToGateway("PUT", "/kv/binary", "a=2\n\x00")
		s.Run(1, "Not shown: the changes of a binary value", "ringkv diff utf8 binary")
	})
}

func TestCheckStopsReencodedFiles(t *testing.T) {
	clitest.WithCluster(t, clitest.SmallCluster, func(t *testing.T, c clitest.Cluster) {
		const utf16 = "\xff\xfe4\x000\x00"
		dir, lines := t.TempDir(), filepath.Join(t.TempDir(), "lines")
		c.Put("/kv/shop/pool", "", []byte("20"))
		clitest.WriteFile(t, filepath.Join(dir, "pool"), []byte(utf16))
		clitest.WriteFile(t, lines, []byte(`{"key":"shop/pool","value_base64":"//40ADAA"}`))
		for _, command := range [][]string{{"apply", "-q", "-yes", dir, "shop/"}, {"import", "-replace", lines}} {
			c.Put("/kv/shop/pool", "", []byte("20"))
			c.Expect(1, "it is UTF-16LE", append(command, "-check")...)
			c.Expect(0, "20", "get", "shop/pool")
			c.Expect(0, "it is UTF-16LE", command...)
			c.Expect(0, utf16, "get", "shop/pool")
		}
	})
}
