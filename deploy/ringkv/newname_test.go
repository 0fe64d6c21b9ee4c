package main

import (
	"encoding/json"
	"os"
	"slices"
	"strings"
	"testing"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/deploy/ringkv/internal/guards"
	"ringkv/hashring/base/keyname"
	"ringkv/integration/harness/tier"
)

type nameCase struct {
	Name, Verdict string
	EmptyValue    bool `json:"empty_value"`
}

func readNameCases(t *testing.T) (cases []nameCase) {
	text, err := os.ReadFile("../../hashring/base/keyname/testdata/names.json")
	if err == nil {
		err = json.Unmarshal(text, &cases)
	}
	if err != nil || len(cases) == 0 {
		t.Fatal("no names: ", err)
	}
	return cases
}

func TestVerdictsOnNewNames(t *testing.T) {
	for _, tt := range readNameCases(t) {
		got := "ok"
		if guards.CheckNewName(tt.Name) != nil || keyname.CheckPath(tt.Name) != nil {
			got = "refuse"
		} else if guards.NameWarning(tt.Name, !tt.EmptyValue) != "" {
			got = "warn"
		}
		if got != tt.Verdict {
			t.Errorf("%+q: %s, want %s", tt.Name, got, tt.Verdict)
		}
	}
}

func TestAllCommandsCheckNewNames(t *testing.T) {
	clitest.Serial(t)
	tier.CI(t)
	cases := readNameCases(t)
	forAllCommands(t, func(t *testing.T, r sampleRun) {
		for _, tt := range cases {
			isPut := r.command.Name == "put"
			if r.newName == nil || tt.EmptyValue || (!isPut && tt.Verdict == "warn" && tt.Name == cli.AsFolder(tt.Name)) {
				continue // cp and mv put their key into such a folder
			}
			r.Put("/kv/source", "", []byte("v"))
			args := slices.Concat([]string{r.command.Name, "-q"}, r.newName)
			args[slices.Index(args, "NAME")] = tt.Name
			status, _, errs := r.Ringkv(args...)
			refused := tt.Verdict == "refuse"
			if (status != 0) != refused || (errs == "") != (tt.Verdict == "ok") || strings.Count(errs, "\n") > 1 {
				t.Errorf("%+q: status %d and %q, want %s", args, status, errs, tt.Verdict)
			}
			r.Ringkv("rm", "--", tt.Name)
		}
	})
}
