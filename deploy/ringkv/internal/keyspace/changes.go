package keyspace

import (
	"cmp"
	"context"
	"net/http"
	"strings"
	"time"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/formats/keyfile"
	"ringkv/hashring/protocol/record"
)

// An Event is a line of /log/. A plan keeps three for each key in a temporary file, so empty fields are left out.
type Event struct {
	Key     string
	Change  string         `json:",omitzero"` // put, lock, unlock, delete or expire
	Size    int64          `json:",omitzero"`
	Version record.Version `json:",omitzero"`
	At      record.Version `json:",omitzero"` // a time at which /at/ has the value: Version may precede the retention
	By      client.Author  `json:",omitzero"` // zero if the gateway doesn't know
	Reason  string         `json:",omitzero"`
	// ByUnavailable says that the gateway couldn't read the author and the reason.
	ByUnavailable bool `json:"by_unavailable,omitzero"`

	keyfile.Holder

	Dropped  bool `json:",omitzero"` // the nodes no longer have the value
	Withheld bool `json:",omitzero"` // the token may read only the current value

	// The gateway sends these only with small values.
	Value       *string        `json:",omitzero"`
	ValueBase64 []byte         `json:"value_base64,omitzero"`
	Type        string         `json:",omitzero"`
	Flags       uint64         `json:",omitzero"`
	Expires     int64          `json:",omitzero"`
	Known       record.Version `json:",omitzero"` // the version in the ETag; zero if that is Version

	Expired bool `json:",omitzero"` // the value's TTL has run out
}

// EventOf returns an event that has a whole record, so that compare needs no request for it.
func EventOf(rec record.Record) Event {
	if !rec.Exists() {
		return Event{Key: rec.Key}
	}
	return Event{Key: rec.Key, Change: "put", Size: int64(len(rec.Value)), Value: new(string(rec.Value)),
		Type: rec.Type, Flags: rec.Flags, Expires: rec.Expires}
}

// IsPut reports whether the event stored a value, as a change of the key's lock does, too.
func (e Event) IsPut() bool { return e.Change == "put" || e.Change == "lock" || e.Change == "unlock" }

// LockState returns what changeset.Spared needs to know of the key after the event.
func (e Event) LockState() record.Record {
	return record.Record{Key: e.Key, Version: e.Version, Deleted: !e.IsPut(), Lock: e.Lock()}
}

// adoptedAt names the folder that came from Consul at that time, "" if none did or the token may not know.
func adoptedAt(ctx context.Context, c cli.Call, t time.Time) string {
	table, _ := ReadOwnerTable(ctx, c.Gateway)
	folders := table.Owners().adoptedAt(t)
	if len(folders) == 0 {
		return ""
	}
	return output.Printable(cmp.Or(folders[0], "*"))
}

// A TooOldError says that the requested time lies before the retained history.
type TooOldError struct {
	Known     time.Time // where the retained history begins
	adopted   string    // the folder whose adoption is the reason, if any
	IsPartial bool      // a node that hasn't answered may reach back far enough
}

// PartialAdvice is the cause and the next step if history may reach further back than an answer shows.
const PartialAdvice = "A node that is slow, down or catching up may have earlier changes: see ringkv status, and try " +
	"again once it has recovered"

func (e *TooOldError) Error() string {
	if e.IsPartial {
		return "the history of these keys can be read only from " + e.Next() + " on at present. " + PartialAdvice
	}
	return "the history of these keys doesn't reach that far back: name " + e.Next() + " or a later time" + e.Cause()
}

// Cause returns a sentence to append to a message if the history begins late because a folder was adopted.
func (e *TooOldError) Cause() string {
	if e.adopted == "" {
		return ""
	}
	return ". That is when " + e.adopted + " was adopted or restored; other folders may reach further"
}

// Next returns the first full second of the retained history, in a form that -since and -to take.
func (e *TooOldError) Next() string {
	second := e.Known.Add(time.Second - 1).Truncate(time.Second)
	return strings.Replace(output.ShortTime(second), " ", "T", 1)
}

// HasExpired reports whether an expiry time has passed, by the clock of the gateway that responded.
func HasExpired(expires int64, resp *http.Response) bool {
	now, err := http.ParseTime(resp.Header.Get("Date"))
	return err == nil && expires != 0 && expires <= now.Unix()
}

// A Change sums up the events of one key since a point in time.
type Change struct {
	Was   Event // the state at that time; only Key is set if there was no value
	First Event // the first event after that time
	Is    Event // the latest event
	// Foreign is the last event that isn't by the author of undo -by, if any.
	Foreign Event `json:",omitzero"`
}

// IsWithheld reports whether the token may not read the values before and after the change.
func (ch Change) IsWithheld() bool { return ch.Was.Withheld || ch.Is.Withheld }

// ExplainTooOld returns err, with a time that would work if the history doesn't reach back to the requested one.
func ExplainTooOld(ctx context.Context, c cli.Call, err error) error {
	if f := client.FailureOf(err); !f.Since.IsZero() {
		return &TooOldError{f.Since, adoptedAt(ctx, c, f.Since), f.Partial}
	}
	return err
}
