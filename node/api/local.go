package api

import (
	"fmt"
	"net/http"

	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/record"
)

const localPrefix = "/local/"

// A Local is what this node itself stores of a key, whatever the other replicas store.
type Local struct {
	Record record.Record
	Slot   int
	State  string // the slot's state on this node, in one word
}

func (n *Node) local(w http.ResponseWriter, r *http.Request) error {
	key, bad := httpapi.PathKey(r, localPrefix)
	if bad != nil {
		return bad
	}
	l, ok, err := n.Local(key)
	switch {
	case err != nil:
		n.Log.Error("can't read a record", "key", key, "error", err)
		return &httpapi.Problem{Outcome: httpapi.Internal, Key: key,
			Detail: "this node can't read its record; its log says why"}
	case !ok:
		return &httpapi.Problem{Outcome: httpapi.NotFound, Key: key,
			Detail: "this node stores no record of this key"}
	}
	w.Header().Set("ETag", `"`+l.Record.Version.String()+`"`)
	return httpapi.RawJSON(w, http.StatusOK, l.append(nil, key))
}

func (l *Local) append(b []byte, key string) []byte {
	b = append(b, `{"success":true,"key":`...)
	b = httpapi.AppendString(b, key)
	if !l.Record.Deleted {
		b = httpapi.AppendValue(b, l.Record.Value)
	}
	if l.Record.Type != "" {
		b = append(b, `,"type":`...)
		b = httpapi.AppendString(b, l.Record.Type)
	}
	return fmt.Appendf(b, `,"version":%q,"deleted":%t,"slot":%d,"state":%q}`,
		l.Record.Version, l.Record.Deleted, l.Slot, l.State)
}
