package history

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"ringkv/gateway/access"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/jsonfield"
	"ringkv/gateway/past"
	"ringkv/gateway/record"
)

const (
	logPath  = "/log/"
	pageSize = 1000 // lines that are asked for at a time
	// keepAlive is how long a log with ?changed is silent before it sends an empty line. Nodes of
	// earlier versions send all keys, so it may take minutes to find the next changed one.
	keepAlive = 10 * time.Second
)

func (s *server) mountLog() {
	ofKeys := httpapi.Keyed(logPath, s.log)
	s.router.Handle(http.MethodGet, logPath, func(w http.ResponseWriter, r *http.Request) error {
		if r.URL.Path == logPath { // the folder of all keys, though no key
			return s.log(w, r, "")
		}
		return ofKeys(w, r)
	})
}

// log answers with a line for each change of a key. If the name ends in a slash, or is empty, it is
// a folder, and all keys in it are meant.
func (s *server) log(w http.ResponseWriter, r *http.Request, name string) error {
	if err := httpapi.RequireHTTP11(r); err != nil {
		return err
	}
	client, err := s.router.Client(r)
	if err != nil {
		return err
	}
	ctx, q := r.Context(), past.Query{Key: name, Most: pageSize}
	var checkKeys access.KeyCheck
	if name == "" || strings.HasSuffix(name, "/") {
		q.Key, q.Prefix = "", name
		checkKeys, err = client.AuthorizePrefix(ctx, access.Read, name, errHidden)
	} else {
		err = client.May(ctx, access.Read, name)
	}
	if err == nil {
		err = s.checkPlace(name)
	}
	if err == nil {
		err = addValues(r, &q)
	}
	if err == nil {
		q.From, err = s.begin(r, q)
	}
	if err != nil {
		return err
	}
	if r.URL.Query().Has("changed") {
		q.Filter = past.Changed
	}
	q.To = record.Later(q.From, record.At(time.Now().Add(past.Skew)))
	if q.Key != "" || client.Free() {
		return s.send(ctx, w, q, func([]past.Line) error { return nil })
	}
	check := func(lines []past.Line) error { return checkKeys(ctx, keysOf(lines)) }
	if err := s.eachPage(ctx, q, check); err != nil { // a log that lacks keys is worse than none
		return err
	}
	return s.send(ctx, w, q, check)
}

// eachPage calls do with the lines of a log, page by page. A page counts against -max-inflight
// while do has it, which is as long as a slow client takes.
func (s *server) eachPage(ctx context.Context, q past.Query, do func([]past.Line) error) error {
	values, f := s.router.Values(), changeFilter{changes: changes{Query: q}}
	held := 0 // bytes that f keeps for the next page
	defer func() { values.Give(held) }()
	return s.each(ctx, q, func(lines []past.Line) error {
		if q.Filter == past.Changed {
			lines = f.filter(lines)
		}
		values.Give(held)
		held = 0
		// Encoding takes up to twice as much again. The largest value must still get through, alone.
		room := min(3*sizeOf(lines)+sizeOf(f.held), int(values.MaxInflight))
		if err := values.Take(room); err != nil {
			return err
		}
		held = min(sizeOf(f.held), room)
		defer values.Give(room - held)
		return do(lines)
	})
}

// send sends the changes, if check has nothing against their lines. An error in the middle cuts the
// connection, so that nobody takes half of the changes for all.
func (s *server) send(ctx context.Context, w http.ResponseWriter, q past.Query,
	check func([]past.Line) error) error {
	h := w.Header()
	h.Set("Content-Type", "application/x-ndjson")
	h.Set("Cache-Control", "no-store")
	c, sent := changes{Query: q}, time.Now()
	return s.eachPage(ctx, q, func(lines []past.Line) error {
		if err := check(lines); err != nil {
			return err
		}
		h.Set("Ringkv-Since", q.From.Moment().Format(time.RFC3339Nano)) // so it's known
		if err := c.write(w, lines); err != nil || q.Filter == "" || time.Since(sent) < keepAlive {
			return err
		}
		sent = time.Now()
		if _, err := io.WriteString(w, "\n"); err != nil {
			return err
		}
		return http.NewResponseController(w).Flush()
	})
}

// addValues has the values come along for which a request asks.
func addValues(r *http.Request, q *past.Query) (err error) {
	if asked := r.URL.Query(); asked.Has("values") {
		q.Values = true
		if q.Largest, err = strconv.Atoi(asked.Get("values")); err != nil || q.Largest < 1 {
			return fail(httpapi.BadRequest, "values is a number of bytes: larger values are left out")
		}
	}
	return nil
}

// begin returns from when on a log is wanted: ?since=TIME, or as far back as all changes are known.
func (s *server) begin(r *http.Request, q past.Query) (record.Version, error) {
	if asked := r.URL.Query(); asked.Has("since") {
		return parseMoment(asked.Get("since"))
	}
	// From and To are zero. Nobody knows as much, and the error says what is known.
	_, _, err := s.ask(r.Context(), q)
	if old, ok := errors.AsType[*TooOld](err); ok && !old.Since.IsZero() {
		return record.At(old.Since), nil
	}
	if err != nil {
		err = explain(err)
	}
	return q.From, err
}

// errHidden names no key: Consul, too, keeps the names from those who can't read them.
var errHidden = fail(httpapi.Forbidden, "this token can't read all of these keys, and a part of them "+
	"could pass for the whole: send one that can, or name a folder in which this one can")

// keysOf returns the keys of sorted lines, each once.
func keysOf(lines []past.Line) []string {
	var keys []string
	for _, l := range lines {
		if len(keys) == 0 || keys[len(keys)-1] != l.Key {
			keys = append(keys, l.Key)
		}
	}
	return keys
}

// changes makes changes of lines, which come in order.
type changes struct {
	past.Query
	before past.Line // the last one, without its value
}

func (c *changes) write(w io.Writer, lines []past.Line) (err error) {
	var text []byte
	for _, l := range lines {
		if what := c.next(l); what != "" {
			text = c.appendLine(text, l, what)
		}
	}
	if len(text) > 0 { // until then, an error can have its status
		_, err = w.Write(text)
	}
	return err
}

// next takes in a line, and returns what has changed. It's empty if nothing has: a value that was
// stored again is the same, and a deletion may have found nothing.
func (c *changes) next(l past.Line) string {
	before := c.before
	if before.Key != l.Key {
		before = past.Line{Deleted: true}
	}
	c.before = l
	c.before.Value = nil
	switch {
	case recordOf(l).Known() == recordOf(before).Known(), l.Deleted && before.Deleted:
		return ""
	case !l.Deleted:
		return "put"
	case before.Expires != 0 && before.Expires <= l.Version.Time().Unix():
		return "expire"
	}
	return "delete"
}

// appendLine appends a line as people see it. Its version is the one at which /at/ shows the
// change. Of what was there before, that is the first one, however often it was stored again.
func (c *changes) appendLine(b []byte, l past.Line, what string) []byte {
	v := l.Version
	if !v.After(c.From) {
		v = recordOf(l).Known()
	}
	b = httpapi.AppendString(append(b, `{"key":`...), l.Key)
	b = v.Moment().AppendFormat(append(b, `,"time":"`...), time.RFC3339Nano)
	b = append(append(b, `","change":"`...), what...)
	if !l.Deleted {
		b = strconv.AppendInt(append(b, `","size":`...), int64(l.Size), 10)
	} else {
		b = append(b, '"')
	}
	b = append(v.AppendText(append(b, `,"version":"`...)), '"')
	if !l.Deleted && !l.Damaged && c.Values && l.Size <= c.Largest {
		b = appendValue(b, l, v)
	}
	return append(b, "}\n"...)
}

// appendValue appends what was stored. The names are those of a keyfile, where they are there. The
// known version is the one in the ETag of a value that isn't known by v.
func appendValue(b []byte, l past.Line, v record.Version) []byte {
	b = jsonfield.Append(append(b, ','), "value", l.Value)
	if len(l.Type) > 0 {
		b = jsonfield.Append(append(b, ','), "type", l.Type)
	}
	if l.Flags != 0 {
		b = strconv.AppendUint(append(b, `,"flags":`...), l.Flags, 10)
	}
	if l.Expires != 0 {
		b = strconv.AppendInt(append(b, `,"expires":`...), l.Expires, 10)
	}
	if known := recordOf(l).Known(); known != v {
		b = append(known.AppendText(append(b, `,"known":"`...)), '"')
	}
	return b
}
