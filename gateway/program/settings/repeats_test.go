package settings_test

import (
	"flag"
	"fmt"
	"io"
	"strings"
	"testing"

	"ringkv/gateway/program/settings"
	"ringkv/hashring/base/machine"
)

func TestNoRepetitionDropsAValueSilently(t *testing.T) {
	const refused, warned, fine = "only its last value would count", "only its last value counts", "[] <nil>"
	for line, want := range map[string]string{
		"-from-consul a/,b/ -from-consul b/":    refused,
		"-from-consul a/ -from-consul b/,a/":    fine,
		"-from-consul= -from-consul a/":         fine,
		"-from-consul a/ -from-consul=":         warned,
		"-trust none -trust any":                warned,
		"-trust none -trust none":               fine,
		"-trust-loopback=false -trust-loopback": warned,
	} {
		var f settings.Flags
		fs := flag.NewFlagSet("test", flag.ContinueOnError)
		f.Add(fs, ":1")
		fs.Var(new(settings.List), "from-consul", "")
		err := f.ParseOn(machine.Machine{}, fs, strings.Fields(line), io.Discard, "")
		if got := fmt.Sprint(f.Warnings, " ", err); !strings.Contains(got, want) {
			t.Errorf("%s: %s, want %s", line, got, want)
		}
	}
}
