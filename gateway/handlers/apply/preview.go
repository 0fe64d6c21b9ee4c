package apply

import (
	"context"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/kv"
	"ringkv/gateway/formats/changeset"
	"ringkv/gateway/httpapi"
)

// Metadata is what a key keeps when its value changes.
type Metadata struct {
	Type    string
	Flags   uint64
	Created uint64
}

// Preview returns the Metadata that each key would have if a client applied some changes without any. It refuses the
// keys that POST /apply/ refuses, and locked keys. It changes nothing, and compares no versions.
func (s *Server) Preview(ctx context.Context, client authz.Client, folder string, changes []changeset.Change) (
	kept []Metadata, _ error,
) {
	keys := authz.Set{}
	written, checked, err := s.checkKeys(ctx, Route{}, folder, changes)
	if err == nil {
		err = authorize(ctx, client, keys, written, checked)
	}
	if err != nil {
		return nil, err
	}
	records, err := recordsInRequest(keys, changes, nil)
	if err != nil {
		return nil, err
	}
	held, err := s.withChecked(ctx, client, keys, nil, kv.ReadSet{Keys: written})
	for _, next := range records {
		if why := changeset.Spared(held[next.Key], next); why != "" {
			return nil, About(next.Key, httpapi.Conflict.WithDetail("this key belongs to a lock: "+why))
		}
		kept = append(kept, Metadata{held[next.Key].Type, held[next.Key].Flags, held[next.Key].Created})
	}
	return kept, err
}
