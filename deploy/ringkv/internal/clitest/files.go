package clitest

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"testing"
)

func WriteFile(t *testing.T, path string, content []byte) {
	t.Helper()
	if err := os.WriteFile(path, content, 0o600); err != nil {
		t.Fatal(err)
	}
}

func ReadFile(t *testing.T, path string) []byte {
	t.Helper()
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return content
}

func Zcat(t *testing.T, path string) string {
	t.Helper()
	in, err := gzip.NewReader(bytes.NewReader(ReadFile(t, path)))
	if err != nil {
		t.Fatal(err)
	}
	text, err := io.ReadAll(in)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

const (
	ValidYAML  = "server:\n  port: 8080\n  host: one\n"
	BrokenYAML = "server:\n  port: 8080\nssl: true\n  host: one\n"
)

func DirWithFile(t *testing.T, name, text string) string {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return dir
}

// ExportFile returns the name of an export with some keys, each followed by its value.
func ExportFile(t *testing.T, pairs ...string) string {
	var lines []byte
	for i := 0; i < len(pairs); i += 2 {
		line, _ := json.Marshal(map[string]string{"key": pairs[i], "value": pairs[i+1]})
		lines = append(append(lines, line...), '\n')
	}
	return DirWithFile(t, "export", string(lines)) + "/export"
}

const LastGood = "ringkv-19990102T000000Z.jsonl.gz"

func BackupOf04(keys int) []byte {
	var file bytes.Buffer
	zipped := gzip.NewWriter(&file)
	for i := range keys {
		_, _ = fmt.Fprintf(zipped, `{"key":"app/%04d","value":"v","version":"0006e3567d8ee%03x-0000000000000002"}`+"\n", i, i)
	}
	_ = zipped.Close()
	return file.Bytes()
}
