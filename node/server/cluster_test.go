package server

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"

	"ringkv/hashring/membership"
	"ringkv/hashring/placement"
)

func TestSecondProcessOfAnIDIsRefused(t *testing.T) {
	for _, tt := range []struct {
		name    string
		listed  string // what Consul lists: id@address, or id/disk@address
		err     error
		answers string // the address where the node that is asked for answers
		refused bool
	}{
		{"nobody is registered", "", nil, "", false},
		{"it answers elsewhere", "n1@b:1", nil, "b:1", true},
		{"one of several answers", "n1@c:1 n2@d:1 n1@b:1", nil, "b:1", true},
		{"this copy stands by instead", "n1/own@b:1", nil, "b:1", false},
		{"it answers no more", "n1@b:1", nil, "", false},
		{"registered here by an earlier run", "n1@a:1", nil, "a:1", false},
		{"others answer", "n2@b:1", nil, "b:1", false},
		{"Consul is out of reach", "", errors.New("refused"), "b:1", false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			ask := func(context.Context, membership.Question) (
				r membership.Registrations, _ uint64, _ error,
			) {
				for word := range strings.FieldsSeq(tt.listed) {
					var e membership.Entry
					e.ID, e.Addr, _ = strings.Cut(word, "@")
					e.ID, e.Disk, _ = strings.Cut(e.ID, "/")
					r.Entries = append(r.Entries, e)
				}
				return r, 1, tt.err
			}
			probe := func(_ context.Context, m placement.Member) error {
				if m.Addr != tt.answers {
					return errors.New("no answer")
				}
				return nil
			}
			other := findDouble(t.Context(), "n1", "a:1", "own", ask, probe, slog.New(slog.DiscardHandler))
			if found := other != nil; found != tt.refused || (found && other.Addr != tt.answers) {
				t.Errorf("findDouble = %+v, want the one at %s: %v", other, tt.answers, tt.refused)
			}
		})
	}
}
