package released

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var (
	metric   = regexp.MustCompile(`\bringkv_\w+`)
	series   = regexp.MustCompile(`_(bucket|sum|count)$`) // of a histogram
	variable = regexp.MustCompile(`\bRINGKV_[A-Z_]+`)
)

// serves looks for the metrics and settings that the files in dir name. Prometheus, and the
// programs, say nothing of one that they don't know.
func (f facts) serves(t *testing.T, dir string) {
	t.Helper()
	// Users still have the files of released packages in /etc/default.
	const releasedSettings = "../integration/containers/testdata/*/ringkv-[gn]*"
	for _, files := range []string{"*.yaml", "*.json", "*.hcl", "package/ringkv-[gn]*", releasedSettings} {
		found, err := filepath.Glob(filepath.Join(dir, files))
		if err != nil || len(found) == 0 {
			t.Fatalf("there are no files %s (%v)", files, err)
		}
		for _, file := range found {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			for _, name := range metric.FindAllString(string(text), -1) {
				name = series.ReplaceAllString(name, "")
				if f["kvnode "+name] == nil && f["kvgateway "+name] == nil {
					t.Errorf("%s has the metric %s, and no program does", file, name)
				}
			}
			for _, name := range variable.FindAllString(string(text), -1) {
				flag := strings.ToLower(strings.ReplaceAll(strings.TrimPrefix(name, "RINGKV"), "_", "-"))
				ofTheClient := name == "RINGKV_GATEWAY" || name == "RINGKV_TEMPORARY_DIRS"
				// The released files only name this removed flag in a comment, as an example of a variable's spelling.
				isOldExample := files == releasedSettings && name == "RINGKV_CONSUL_KEYS"
				if !f["kvnode -h"][flag] && !f["kvgateway -h"][flag] && !ofTheClient && !isOldExample {
					t.Errorf("%s has %s, and no program has %s", file, name, flag)
				}
			}
		}
	}
}
