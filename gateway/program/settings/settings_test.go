package settings_test

import (
	"errors"
	"flag"
	"slices"
	"strings"
	"testing"

	"ringkv/gateway/program/settings"
	"ringkv/hashring/base/machine"
)

func flags() (*flag.FlagSet, *settings.Bytes, *settings.List) {
	fs := flag.NewFlagSet("test", flag.ContinueOnError)
	size, list := settings.Bytes(1<<20), settings.List(nil)
	fs.Var(&size, "max-value", "largest value, in `bytes`")
	fs.Var(&list, "nodes", "`host:port,...`")
	return fs, &size, &list
}

func TestFlagWinsOverEnvironment(t *testing.T) {
	t.Setenv("RINGKV_MAX_VALUE", "2MiB")
	t.Setenv("RINGKV_NODES", "a:1, b:2,")
	fs, size, list := flags()
	if err := new(settings.Flags).ParseOn(machine.Machine{}, fs, nil, nil, ""); err != nil {
		t.Fatal(err)
	}
	if *size != 2<<20 || list.String() != "a:1,b:2" {
		t.Errorf("from the environment: %v, %v, want 2MiB and a:1,b:2", size, list)
	}
	fs, size, _ = flags()
	if err := new(settings.Flags).ParseOn(machine.Machine{}, fs, []string{"-max-value", "512KiB"}, nil, ""); err != nil ||
		*size != 512<<10 {
		t.Errorf("given as a flag: %v, %v, want 512KiB", size, err)
	}
}

func TestSizesTakeTheUnitsOfKubernetes(t *testing.T) {
	const invalid = 0
	for text, want := range map[string]settings.Bytes{
		"512Ki": 512 << 10, "512Mi": 512 << 20, "1.5Gi": 3 << 29, "2Ti": 2 << 40, "512MiB": 512 << 20, "512M": 512 << 20,
		"400MB": 400 << 20,
		"512i":  invalid, "Mi": invalid, "0Mi": invalid, "-1Gi": invalid, "1Mii": invalid, "1Xi": invalid,
	} {
		var got settings.Bytes
		if err := got.Set(text); got != want || (err != nil) != (want == invalid) {
			t.Errorf("%s gives %d and %v, want %d", text, got, err, want)
		}
	}
}

func TestParseErrorsAreOneLine(t *testing.T) {
	for _, tt := range []struct {
		name string
		args []string
		env  string
		want string
	}{
		{"unknown flag", []string{"-wieght", "2"}, "", "-wieght"},
		{"bad value", []string{"-max-value", "much"}, "", "want a number of bytes"},
		{"bad value in the environment", nil, "much", "want a number of bytes"},
		{"argument", []string{"start"}, "", `unexpected argument "start"`},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if tt.env != "" {
				t.Setenv("RINGKV_MAX_VALUE", tt.env)
			}
			fs, _, _ := flags()
			err := new(settings.Flags).ParseOn(machine.Machine{}, fs, tt.args, nil, "")
			if err == nil || !strings.Contains(err.Error(), tt.want) ||
				strings.Contains(err.Error(), "\n") {
				t.Errorf("Parse(%q) = %v, want one line with %q", tt.args, err, tt.want)
			}
		})
	}
}

func TestHelpNamesEachFlagAndDefault(t *testing.T) {
	fs, _, _ := flags()
	var out strings.Builder
	if err := new(settings.Flags).ParseOn(machine.Machine{}, fs, []string{"-h"}, &out, "about it"); !errors.Is(err, flag.ErrHelp) {
		t.Fatalf("Parse(-h) = %v, want flag.ErrHelp", err)
	}
	for _, want := range []string{"about it", "-max-value bytes", "default 1MiB", "RINGKV_MAX_"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("usage lacks %q:\n%s", want, &out)
		}
	}
}

func TestHelpWrapsLongLines(t *testing.T) {
	fs, help := flag.NewFlagSet("prog", flag.ContinueOnError), strings.Repeat("many words ", 30)
	fs.Bool("long", false, help)
	var out strings.Builder
	_ = new(settings.Flags).ParseOn(machine.Machine{}, fs, []string{"-h"}, &out, "") // flag.ErrHelp
	for line := range strings.SplitSeq(strings.ReplaceAll(out.String(), "\t", "    "), "\n") {
		if len(line) > 80 {
			t.Errorf("a line has %d columns, want at most 80: %s", len(line), line)
		}
	}
	if !strings.Contains(strings.Join(strings.Fields(out.String()), " ")+" ", help) {
		t.Errorf("words of the help are missing:\n%s", &out)
	}
}

func TestAdvertise(t *testing.T) {
	for _, tt := range []struct{ name, given, listen, agent, want string }{
		{"given", "h:1", ":0", "", "h:1"},
		{"one listen address", "", "127.0.0.1:0", "", "127.0.0.1:5000"},
		{"the agent's, on this host", "", ":5000", "127.0.0.1", "127.0.0.1:5000"},
		{"the agent's, listening on all", "", "0.0.0.0:0", "127.0.0.1", "127.0.0.1:5000"},
	} {
		got, err := settings.Advertise(tt.given, tt.listen, "5000", tt.agent)
		if err != nil || got != tt.want {
			t.Errorf("%s: %q, %v, want %q", tt.name, got, err, tt.want)
		}
	}
	got, err := settings.Advertise("", ":0", "5000", "203.0.113.9")
	if err != nil || strings.HasPrefix(got, "203.0.113.9") || !strings.HasSuffix(got, ":5000") {
		t.Errorf("with an agent on another host: %q, %v, want an address of this host", got, err)
	}
}

func TestInList(t *testing.T) {
	list := []string{"127.0.0.1:5000", "127.0.0.1:5001", "192.0.2.7:5002"}
	if got, err := settings.InList(list, "", "5001"); err != nil || got != list[1] {
		t.Errorf("InList(5001) = %q, %v, want %q", got, err, list[1])
	}
	if got, err := settings.InList(list, list[2], "5002"); err != nil || got != list[2] {
		t.Errorf("InList, advertised = %q, %v, want %q", got, err, list[2])
	}
	for _, tt := range []struct{ advertise, port string }{{"", "5002"}, {"", "5009"},
		{"127.0.0.1:5009", "5009"}} {
		got, err := settings.InList(list, tt.advertise, tt.port)
		if usage := (*settings.UsageError)(nil); !errors.As(err, &usage) {
			t.Errorf("InList(%q, %s) = %q, %v, want a UsageError", tt.advertise, tt.port, got, err)
		}
	}
}

func TestHostNames(t *testing.T) {
	for name, valid := range map[string]bool{"kv.corp.internal": true, "kv.corp.internal.": true,
		"kv.corp.internal:8001": false, "http://kv.corp.internal": false, "*.corp.internal": false} {
		fs, f := flag.NewFlagSet("test", flag.ContinueOnError), settings.Flags{}
		f.Add(fs, ":1")
		if err := fs.Parse([]string{"-host-names", "a.example, " + name}); err != nil {
			t.Fatal(err)
		}
		if err := f.Check(); (err == nil) != valid || !slices.Contains(f.OwnNames(), name) {
			t.Errorf("%s: %v and the names %q, want it valid: %v", name, err, f.OwnNames(), valid)
		}
	}
}

func TestACertificateNeedsItsKey(t *testing.T) {
	for _, tt := range []struct {
		args []string
		want string
	}{
		{nil, ""},
		{[]string{"-tls-cert-file", "c", "-tls-key-file", "k"}, ""},
		{[]string{"-tls-cert-file", "c"}, "give both"},
		{[]string{"-tls-key-file", "k"}, "give both"},
	} {
		fs, f := flag.NewFlagSet("test", flag.ContinueOnError), settings.Flags{}
		f.Add(fs, ":1")
		if err := fs.Parse(tt.args); err != nil {
			t.Fatal(err)
		}
		if err := f.Check(); (err == nil) != (tt.want == "") ||
			(err != nil && !strings.Contains(err.Error(), tt.want)) {
			t.Errorf("%q: %v, want %q", tt.args, err, tt.want)
		}
	}
}
