package settings_test

import (
	"flag"
	"fmt"
	"io"
	"strings"
	"testing"

	"ringkv/gateway/program/settings"
)

func TestStatedMemoryIsChecked(t *testing.T) {
	for _, c := range []struct {
		stated   string
		detected int64
		want     string
	}{
		{"", 256 << 20, "[] <nil>"},
		{"256MiB", 256 << 20, "[] <nil>"},
		{"1GiB", 0, "[] <nil>"},
		{"1GiB", 256 << 20, "[-memory 1GiB is above the 256MiB"},
		{"512", 256 << 20, "[] -memory is only 512 bytes"},
	} {
		m := machineWith("RINGKV_MEMORY=" + c.stated)
		m.Memory = c.detected
		var f settings.Flags
		fs := flag.NewFlagSet("kvnode", flag.ContinueOnError)
		f.Add(fs, ":5000")
		if err := f.ParseOn(m, fs, nil, io.Discard, ""); err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprint(f.Warnings, f.Check()); !strings.HasPrefix(got, c.want) {
			t.Errorf("%q of %d bytes: the warnings and the error are %q, want %q", c.stated, c.detected, got, c.want)
		}
	}
}
