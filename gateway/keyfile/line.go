// Package keyfile reads and writes files of keys. Each key is a line of JSON, which people can read
// and edit:
//
//	{"key":"app/greeting","value":"hello","type":"text/plain","flags":3,"expires":1766000000,
//	 "version":"000cdd2617b9a1c3-84d0d36bb0bf24ec"}
//
// Here it is broken up. Key and value are always there, and the others only if they say something.
// Bytes that aren't readable text stand in key_base64, value_base64 and type_base64.
//
// A Reader also takes the array of `consul kv export`, and a Survey checks a whole file for an
// import. Start reading at AppendLine.
package keyfile

import (
	"strconv"

	"ringkv/gateway/jsonfield"
	"ringkv/gateway/record"
)

// AppendLine appends a key's value, with a line end.
func AppendLine(b []byte, r record.Record) []byte {
	b = jsonfield.Append(append(b, '{'), "key", []byte(r.Key))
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
	if v := r.Known(); !v.IsZero() {
		b = append(v.AppendText(append(b, `,"version":"`...)), '"')
	}
	return append(b, '}', '\n')
}
