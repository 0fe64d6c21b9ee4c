package httpapi

import "ringkv/gateway/record"

// This file is about keys that are not the client's to use here, whatever its token allows.

// CheckWritable refuses a client's write of a key that only gateways may write.
func CheckWritable(key string) error {
	if !record.Protected(key) {
		return nil
	}
	if record.IsDecisionKey(key) {
		return Forbidden.WithDetail("this key has the state of a transaction, and is ringkv's own: leave it out")
	}
	if key != record.FoldersKey {
		return Forbidden.WithDetail("the keys below " + record.WritersPrefix + " say who changed a key, " +
			"and only gateways write them: leave them out. They expire by themselves")
	}
	return Forbidden.WithDetail(record.FoldersKey + " says which folders are in Consul, and only " +
		"gateways write it: leave this key out. ringkv adopt and ringkv release change it")
}
