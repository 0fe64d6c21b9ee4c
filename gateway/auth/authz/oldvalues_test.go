package authz

import (
	"context"
	"errors"
	"slices"
	"testing"

	"ringkv/gateway/auth/consulacl/acltest"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
)

// logOf returns the log of a prefix with values, in a history that has one value of each of the sorted keys.
func logOf(t *testing.T, c Client, prefix string, keys ...string) (lines []asof.Line) {
	t.Helper()
	history := NewHistory(func(context.Context, asof.Query) Lines {
		return func(yield func([]asof.Line, error) bool) { yield(linesOf(keys), nil) }
	})
	p, err := c.Prefix(t.Context(), Read, prefix)
	if err != nil {
		t.Fatal(err)
	}
	for page, err := range history.Whole(t.Context(), p, asof.Query{Values: true}, nil) {
		if err != nil {
			t.Fatal(err)
		}
		lines = slices.Concat(lines, page)
	}
	return lines
}

func linesOf(keys []string) (lines []asof.Line) {
	for _, key := range keys {
		lines = append(lines, asof.Line{Key: key, Value: []byte("old")})
	}
	return lines
}

func TestOnlyARuleForTheBackupKeyOpensOldValuesOfReadOnlyFolders(t *testing.T) {
	for name, tt := range map[string]struct {
		rules acltest.Rules
		opens bool
	}{
		"a reader":                  {rules: acltest.Rules{"": Read}},
		"a writer of all keys":      {rules: acltest.Rules{"": Write}},
		"a writer of dot files":     {rules: acltest.Rules{".": Write}},
		"a writer of ringkv's keys": {rules: acltest.Rules{record.ReservedPrefix: Write}},
		"the longest broader rule":  {rules: acltest.Rules{".ringkv/backu": Write}},
		"a rule that adds no right": {rules: acltest.Rules{"": Write, record.BackupKey: Write}},
		"a writer of the neighbor":  {rules: acltest.Rules{"": Write, record.BackupKey: Read}},
		"a backup":                  {rules: acltest.Rules{"": Read, record.BackupKey: Write}, opens: true},
		"an auditor":                {rules: acltest.Rules{record.BackupKey: Write}, opens: true},
		"a backup that restores":    {rules: acltest.Rules{"app/": Write, record.BackupKey: Write, record.FoldersKey: Write}, opens: true},
		"a writer that is a backup": {rules: acltest.Rules{"": Write, record.ReservedPrefix: Read, record.BackupKey: Write}, opens: true},
	} {
		tt.rules["prod/"], tt.rules["prod/own"] = Read, Write
		c := clientWith(t, tt.rules, nil)
		_, err := c.ForOldValues().Key(t.Context(), Read, "prod/pw")
		if (err == nil) != tt.opens || (err != nil && !errors.Is(err, errOldValues)) {
			t.Errorf("%s reads an old value: %v, want success: %t", name, err, tt.opens)
		}
		lines := logOf(t, c, "prod/", "prod/own", "prod/pw")
		if lines[0].Value == nil || (lines[1].Value != nil) != tt.opens {
			t.Errorf("%s gets the log %+v, want the value of prod/own, and that of prod/pw: %t", name, lines, tt.opens)
		}
	}
}
