package httpapi

import (
	"context"

	"ringkv/gateway/record"
)

// This file is about keys that are not the client's to use here, whatever its token allows.

// CheckWritable refuses a client's write of a key that only gateways may write.
func CheckWritable(key string) error {
	if !record.Protected(key) {
		return nil
	}
	if key != record.FoldersKey {
		return Forbidden.WithDetail("the keys below " + record.WritersPrefix + " say who changed a key, " +
			"and only gateways write them: leave them out. They expire by themselves")
	}
	return Forbidden.WithDetail(record.FoldersKey + " says which folders are in Consul, and only " +
		"gateways write it: leave this key out. ringkv adopt and ringkv release change it")
}

type consulKeysKey struct{}

// WithConsulKeys returns a context for a request during a migration from Consul's KV. inConsul selects
// the keys that Consul owns, of which ringkv may hold outdated copies. /export, /du, and the lists,
// exports and logs of history leave them out. /import, and history routes for one key, refuse them.
//
// inConsul is called for each key, never for a prefix, and must be safe for concurrent use.
func WithConsulKeys(ctx context.Context, inConsul func(key string) bool) context.Context {
	return context.WithValue(ctx, consulKeysKey{}, inConsul)
}

// ConsulKeys returns the function that WithConsulKeys has stored. Without one, ok is false, and
// inConsul selects no key.
func ConsulKeys(ctx context.Context) (inConsul func(key string) bool, ok bool) {
	if inConsul, ok = ctx.Value(consulKeysKey{}).(func(string) bool); !ok {
		inConsul = func(string) bool { return false }
	}
	return inConsul, ok
}
