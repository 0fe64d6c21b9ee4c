package historyquery

import (
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
)

// RecordOf returns the record of a line.
func RecordOf(l asof.Line) record.Record {
	return record.Record{Key: l.Key, Version: l.Version, Origin: l.Origin, Deleted: l.Deleted,
		Expires: l.Expires, Type: string(l.Type), Flags: l.Flags, Created: l.Created, Value: l.Value, Lock: l.Lock}
}
