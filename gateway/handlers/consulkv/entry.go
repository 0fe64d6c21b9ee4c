package consulkv

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"net/http"
	"strconv"
	"strings"
	"time"

	"ringkv/gateway/handlers/consulapi"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/record"
)

// appendEntry appends what a key holds, as clients of Consul see it. index is its ModifyIndex, and short is
// Options.ShortIndexes. The members have Consul's order, and ringkv's own come last.
func appendEntry(b []byte, r record.Record, index uint64, short bool) []byte {
	b = strconv.AppendUint(append(b, `{"LockIndex":`...), r.LockIndex(), 10)
	b = appendString(append(b, `,"Key":`...), r.Key)
	b = append(b, `,"Flags":`...)
	b = strconv.AppendUint(b, r.Flags, 10)
	if len(r.Value) == 0 {
		b = append(b, `,"Value":null`...)
	} else {
		b = append(b, `,"Value":"`...)
		b = append(base64.StdEncoding.AppendEncode(b, r.Value), '"')
	}
	if holder := r.Holder(); holder != "" {
		b = appendString(append(b, `,"Session":`...), holder)
	}
	b = strconv.AppendUint(append(b, `,"CreateIndex":`...), entryIndex(cmp.Or(r.Created, index), short), 10)
	b = strconv.AppendUint(append(b, `,"ModifyIndex":`...), entryIndex(index, short), 10)
	if r.Exists() {
		b = appendTime(b, `,"ModifyTime":"`, r.Known().Time())
	}
	if r.Expires != 0 {
		b = appendTime(b, `,"ExpireTime":"`, time.Unix(r.Expires, 0))
	}
	return append(b, '}')
}

func appendTime(b []byte, member string, t time.Time) []byte {
	b = append(b, member...)
	return append(t.UTC().AppendFormat(b, time.RFC3339), '"')
}

// appendString appends s as encoding/json does it, as Consul uses that: < is \u003c.
func appendString(b []byte, s string) []byte {
	// Three searches for one byte are much faster than strings.ContainsAny.
	if record.Plain([]byte(s)) && strings.IndexByte(s, '<') < 0 && strings.IndexByte(s, '>') < 0 &&
		strings.IndexByte(s, '&') < 0 {
		return append(append(append(b, '"'), s...), '"')
	}
	text, _ := json.Marshal(s) // never fails for a string
	return append(b, text...)
}

// answerJSON answers with a body that is JSON, in many lines if the client asks for ?pretty.
func answerJSON(w http.ResponseWriter, q *query, status int, body []byte) error {
	if q.Has("pretty") {
		var lines bytes.Buffer
		if err := json.Indent(&lines, body, "", consulapi.Indent); err != nil {
			return err
		}
		body = append(lines.Bytes(), '\n')
	}
	h := w.Header()
	if h["Content-Type"] == nil {
		h["Content-Type"] = jsonType
	}
	httpapi.Send(w, status, body)
	return nil
}
