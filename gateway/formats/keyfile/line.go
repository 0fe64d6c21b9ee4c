// Package keyfile reads and writes the export format: JSON Lines with one key per line, which people
// can read and edit:
//
//	{"key":"app/greeting","value":"hello","type":"text/plain","flags":3,"expires":1766000000,
//	 "version":"000cdd2617b9a1c3-84d0d36bb0bf24ec"}
//
// The example is wrapped. Key and value are always present, and the other members unless they are
// zero. Bytes that aren't readable text go into key_base64, value_base64 and type_base64.
//
// A Reader also takes the array of `consul kv export`, and a Survey validates a whole file before an
// import. Start reading at AppendLine.
package keyfile

import (
	"strconv"

	"ringkv/hashring/protocol/jsonfield"
	"ringkv/hashring/protocol/record"
)

// AppendLine appends the line of a record to b, including the newline.
func AppendLine(b []byte, r record.Record) []byte {
	b = AppendValue(jsonfield.Append(append(b, '{'), "key", []byte(r.Key)), r)
	if v := r.Known(); !v.IsZero() {
		b = append(v.AppendText(append(b, `,"version":"`...)), '"')
	}
	return append(b, '}', '\n')
}

// AppendValue appends the members of a line that hold the value and its metadata, each behind a comma.
func AppendValue(b []byte, r record.Record) []byte {
	b = jsonfield.Append(append(b, ','), "value", r.Value)
	if r.Type != "" {
		b = jsonfield.Append(append(b, ','), "type", []byte(r.Type))
	}
	if r.Flags != 0 {
		b = strconv.AppendUint(append(b, `,"flags":`...), r.Flags, 10)
	}
	if r.Expires != 0 {
		b = strconv.AppendInt(append(b, `,"expires":`...), r.Expires, 10)
	}
	return b
}
