package authz

import (
	"errors"
	"slices"
	"testing"

	"ringkv/gateway/auth/consulacl/acltest"
	"ringkv/gateway/core/ownership"
	"ringkv/gateway/formats/checkpoint"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
)

const (
	writerNote = record.WritersPrefix + "0000000000000001"
	// clientsKey isn't reserved, and sorts behind all keys that are.
	clientsKey = record.ReservedPrefix + "writers0"
)

var allKeys = acltest.Rules{"": Write}

func TestNoTokenOpensTheKeysThatDescribeAllFolders(t *testing.T) {
	c, ctx := clientWith(t, allKeys, nil), t.Context()
	for _, name := range []string{writerNote, checkpoint.Key("secret/"), ownership.RestoredKey} {
		for _, p := range []Permission{Read, Write} {
			if keys, err := c.Keys(ctx, p, []string{name, clientsKey}); err != nil || !keys[0].Denied() || keys[1].Denied() {
				t.Errorf("Keys(%s, %q, %q) = %+v, %v, want only the second", p, name, clientsKey, keys, err)
			}
			for method, err := range map[string]error{"Key": errorOf(c.Key(ctx, p, name)),
				"Prefix": errorOf(c.Prefix(ctx, p, name)), "Lacks": c.Lacks(p, name)} {
				if !errors.Is(err, errPrivateKey) {
					t.Errorf("%s(%s, %q): %v, want %v", method, p, name, err, errPrivateKey)
				}
			}
		}
		if _, err := Peer().Key(ctx, Read, name); err != nil {
			t.Errorf("a node reads %s: %v", name, err)
		}
	}
}

func TestOperationsOnAllKeysLeaveOutPrivateOnes(t *testing.T) {
	c, ctx := clientWith(t, allKeys, nil), t.Context()
	stored := []string{record.BackupKey, record.FoldersKey, writerNote, clientsKey}
	s, _ := storeWith(t, stored...)
	for _, tt := range []struct {
		name   string
		client Client
		want   []string
	}{
		{"a token", c, []string{record.BackupKey, record.FoldersKey, clientsKey}},
		{"a token in the past", c.ForOldValues(), []string{record.BackupKey, clientsKey}},
		{"a node", Peer().ForOldValues(), stored},
	} {
		p, err := tt.client.Prefix(ctx, Read, record.ReservedPrefix)
		if err != nil {
			t.Fatal(err)
		}
		keys, err := s.Collect(ctx, p)
		if err != nil || !slices.EqualFunc(keys, tt.want, func(k Key, name string) bool { return k.Name() == name }) {
			t.Errorf("%s gets %+v (%v), want %q", tt.name, keys, err, tt.want)
		}
	}
	lines := logOf(t, c, record.ReservedPrefix, stored...)
	if want := []string{record.BackupKey, record.FoldersKey, clientsKey}; !slices.Equal(keysOf(lines), want) ||
		lines[0].Value == nil || lines[1].Value != nil {
		t.Errorf("the log is %+v, want %q without the value of the table", lines, want)
	}
}

func TestANodesHistoryStepsOverPrivateKeys(t *testing.T) {
	c := clientWith(t, allKeys, nil)
	stored := linesOf([]string{".env", record.DecisionPrefix + "1", record.DecisionPrefix + "2", record.FoldersKey, writerNote,
		checkpoint.Key(""), clientsKey})
	readOneLine := func(q asof.Query) (*asof.Answer, error) {
		i := slices.IndexFunc(stored, func(l asof.Line) bool { return l.Key > q.After.Key })
		if i < 0 {
			return &asof.Answer{}, nil
		}
		return &asof.Answer{Lines: []asof.Line{stored[i]}, Next: &asof.Place{Key: stored[i].Key}}, nil
	}
	var lines []asof.Line
	for next := new(asof.Place); next != nil; {
		answer, err := c.Past(t.Context(), asof.Query{After: *next, Values: true}, readOneLine)
		if err != nil {
			t.Fatal(err)
		}
		lines = append(lines, answer.Lines...)
		if next = answer.Next; next != nil && record.Protected(next.Key) {
			t.Errorf("a page ends at %q", next.Key)
		}
	}
	if got, want := keysOf(lines), []string{".env", clientsKey}; !slices.Equal(got, want) {
		t.Errorf("the history has %q, want %q", got, want)
	}
}
