package backupcmd

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/deploy/ringkv/internal/keyspace"
	"ringkv/gateway/formats/keyfile"
)

func TestImportRejectsAFailedExport(t *testing.T) {
	clitest.WithCluster(t, clitest.OneNode, func(t *testing.T, c clitest.Cluster) {
		s := c.Shell()
		file, dir := filepath.Join(t.TempDir(), "keys"), t.TempDir()
		for _, sent := range []string{"", `{"key":"app/a/b","value":"1"}` + "\n"} {
			restore := breakExports(s, sent)
			for _, command := range []string{"export app/", "get -r -json app/"} {
				status, out, _ := c.Ringkv(strings.Fields(command)...)
				if err := os.WriteFile(file, []byte(out), 0o600); err != nil || status != 1 || !strings.HasPrefix(out, sent) {
					t.Fatalf("%s ends with %d, and prints %q (%v)", command, status, out, err)
				}
				c.Expect(1, "the export has failed here", "import", file)
			}
			c.Expect(1, "", "export", "-dir", dir, "app/")
			if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
				t.Errorf("a failed export leaves %v (%v)", left, err)
			}
			restore()
			s.ExpectKeys("app/", "")
		}
		if out := c.Expect(1, "there is no key", "export", "app/"); out != "" {
			t.Errorf("the export of an empty folder prints %q", out)
		}
	})
}

// breakExports makes each export of the commands fail for good after some text, until restore is called.
func breakExports(s clitest.Shell, text string) (restore func()) {
	proxy := proxyTo(s, func(w http.ResponseWriter, r *http.Request, gateway http.Handler) {
		switch {
		case r.URL.Path != "/export":
			gateway.ServeHTTP(w, r)
		case text == "" || r.URL.Query().Has("after"):
			http.Error(w, `{"error":"forbidden","detail":"no"}`, http.StatusForbidden)
		default:
			w.Header().Set("Content-Type", "application/x-ndjson")
			fmt.Fprint(w, text)
			_ = http.NewResponseController(w).Flush()
			panic(http.ErrAbortHandler)
		}
	})
	before := clitest.ProgramOf(s.T).Address
	clitest.SetGateway(s.T, proxy)
	return func() { clitest.SetGateway(s.T, before) }
}

func TestAKilledExportEndsWithinALine(t *testing.T) {
	var file bytes.Buffer
	w := keyspace.ExportWriter{Out: &file}
	line := fmt.Appendf(nil, `{"key":"k","value":"%01001d"}`+"\n", 0) // the buffer's size is a multiple of this line's
	for file.Len() == 0 {
		if err := w.WriteLine(line); err != nil {
			t.Fatal(err)
		}
	}
	readAll := func() (err error) {
		for r := keyfile.NewTextReader(file.Bytes()); err == nil; {
			_, err = r.Next()
		}
		return err
	}
	if readAll() == io.EOF {
		t.Error("the output of an unfinished export can be read")
	}
	if err := w.Finish(nil); err != nil || readAll() != io.EOF || file.Len()%len(line) != 0 {
		t.Errorf("the finished export has %d bytes (%v), and reading it ends with %v", file.Len(), err, readAll())
	}
}

func TestExportNamesTheFilesThatGitIgnores(t *testing.T) {
	clitest.WithCluster(t, clitest.OneNode, func(t *testing.T, c clitest.Cluster) {
		top := t.TempDir()
		if err := os.WriteFile(top+"/.gitignore", []byte("logs\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		c.Put("/kv/app/logs/level", "", []byte("1"))
		s := c.Shell()
		s.Run(1, "logs/level\n.*git add -f", "ringkv export -q -dir "+top+"/config app/")
	})
}
