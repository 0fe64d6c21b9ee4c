package settings

import (
	"flag"
	"io"
	"strings"
	"testing"

	"ringkv/hashring/base/machine"
)

func TestClosestName(t *testing.T) {
	candidates := []string{"ls", "l", "get", "rollouts", "rollout", "status"}
	for name, want := range map[string]string{
		"L": "l", "x": "", "sl": "ls", "xy": "", "gte": "get", "gets": "get", "geek": "",
		"tsatsu": "status", "stxxxs": "", "rollot": "rollout", "rolloutz": "rollouts", "": "",
	} {
		if got := ClosestName(name, candidates); got != want {
			t.Errorf("%q is closest to %q, want %q", name, got, want)
		}
	}
}

func TestAMistypedFlagGetsASuggestion(t *testing.T) {
	for line, want := range map[string]string{
		"-wieght=2":          "-wieght: did you mean -weight?",
		"-color":             "not defined: -color",
		"-weight=2 -version": "not defined: -version",
	} {
		fs := flag.NewFlagSet("kvnode", flag.ContinueOnError)
		fs.Int("weight", 1, "")
		if err := new(Flags).ParseOn(machine.Machine{}, fs, strings.Fields(line), io.Discard, ""); err == nil || !strings.HasSuffix(err.Error(), want) {
			t.Errorf("%s: %v, want %q", line, err, want)
		}
	}
}
