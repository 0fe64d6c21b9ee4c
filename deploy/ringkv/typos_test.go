package main

import (
	"io"
	"strings"
	"testing"

	"ringkv/deploy/ringkv/internal/clitest"
)

func TestATypoGetsASuggestion(t *testing.T) {
	for line, want := range map[string]string{
		"stauts":              "did you mean ringkv status?",
		"help stauts":         "did you mean ringkv status?",
		"hlep":                "did you mean ringkv help?",
		"gte k":               "did you mean ringkv get?",
		"delte k":             "use ringkv rm",
		"rollback":            "use ringkv undo, or ringkv rollouts -abort for a running rollout",
		"members":             "use ringkv status",
		"snapshot save":       "use ringkv backup or restore",
		"xy":                  "ringkv -h lists them",
		"--verison":           "did you mean -version?",
		"-json ls":            "flags after it: ringkv -h lists them",
		"rm --dryrun k":       "did you mean -dry-run?",
		"ls -gatewya=x":       "did you mean -gateway?",
		"ls -z":               "see ringkv ls -h",
		"put k -if-absnet v":  "write -- before it. Otherwise, did you mean -if-absent?",
		"put k -s3cr3t-value": "write -- before it. Otherwise, see ringkv put -h",
	} {
		_, err := clitest.Start(t, strings.Fields(line), io.Discard)
		if err == nil || !strings.HasSuffix(err.Error(), want) || strings.Contains(err.Error(), "s3cr3t") {
			t.Errorf("ringkv %s: %v, want %q", line, err, want)
		}
	}
}
