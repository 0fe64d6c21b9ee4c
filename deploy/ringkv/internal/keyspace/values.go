package keyspace

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/dustin/go-humanize"

	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/formats/capacity"
	"ringkv/hashring/protocol/record"
)

const (
	chunkSize    = 64 << 10 // bytes of a value that are read at a time
	previewWidth = 40       // approximate length of the preview of a value
)

// A Value is what a key held at some time.
type Value struct {
	Tag       string    // the ETag; empty if there was no value
	metadata  [3]string // type, flags and TTL as text; empty if there was no value
	Expired   bool      // the TTL has run out
	HidesTTL  bool      // only one of the compared values has a TTL, and their previews don't say so
	sameBytes bool      // the compared values differ at most in their metadata
	Size      int64
	record    record.Record // the key, version and metadata, without the value
	body      io.ReadCloser
	Text      string // the preview: the value or a part of it, quoted; empty if the row shows only the size
	Part      bool   // the preview is partial, or the value is binary
}

// String returns the preview, after the size if the preview doesn't show the whole value as text.
func (v *Value) String() string {
	if v.Text == "" {
		return humanize.IBytes(uint64(v.Size))
	} else if v.Part {
		return humanize.IBytes(uint64(v.Size)) + " " + v.Text
	}
	return v.Text
}

// Room returns what the value takes on a node, if it is stored as text.
func (v *Value) Room() capacity.Bytes {
	if v.Tag == "" {
		return capacity.Bytes{}
	}
	return capacity.Of(v.record).Plus(capacity.Bytes{Disk: v.Size})
}

// Version returns the version in Tag. It is zero if there was no value.
func (v *Value) Version() record.Version { return v.record.Version }

// Compare returns what a key held at two events, and whether that is the same. The previews of long
// values begin a little before the first difference.
func Compare(ctx context.Context, c *client.Client, was, is Event) (v, w *Value, same bool, err error) {
	err = c.Retry(ctx, func() (_ bool, err error) {
		if v, err = openEvent(ctx, c, was); err != nil {
			return false, err
		}
		defer v.body.Close()
		if w, err = openEvent(ctx, c, is); err != nil {
			return false, err
		}
		defer w.body.Close()
		same, err = compareBodies(v, w)
		return false, err
	})
	if err != nil {
		err = fmt.Errorf("%s: %w", output.Printable(cmp.Or(was.Key, is.Key)), err)
	}
	return v, w, same, err
}

// readEvent returns the whole record of an event, which is zero if the event stored no value.
func readEvent(ctx context.Context, c *client.Client, e Event) (rec record.Record, err error) {
	err = c.Retry(ctx, func() (bool, error) {
		v, err := openEvent(ctx, c, e)
		if err != nil {
			return false, err
		}
		defer v.body.Close()
		rec = v.record
		rec.Value, err = ReadBody(v.body)
		return false, err
	})
	return rec, err
}

// openEvent begins to read the value of an event.
func openEvent(ctx context.Context, c *client.Client, e Event) (*Value, error) {
	v := &Value{Size: e.Size, body: http.NoBody}
	switch {
	case !e.IsPut():
		return v, nil
	case e.Dropped:
		return nil, ErrDropped
	case e.Withheld:
		return nil, errWithheld
	case e.Value != nil:
		v.body = io.NopCloser(strings.NewReader(*e.Value))
	case e.ValueBase64 != nil:
		v.body = io.NopCloser(bytes.NewReader(e.ValueBase64))
	default:
		resp, err := c.Fetch(ctx, client.Request{Path: "/at/" + e.At.String() + "/kv/", Key: e.Key,
			Query: url.Values{"raw": {""}}})
		if err != nil {
			return nil, err
		}
		h := resp.Header
		v.body, v.Tag, e.Type = resp.Body, h.Get("ETag"), h.Get("Content-Type")
		v.Size = max(v.Size, resp.ContentLength)                      // /log/ may not have said it
		e.Flags, _ = strconv.ParseUint(h.Get("Ringkv-Flags"), 10, 64) // the header is absent for 0
		if ttl, err := time.ParseDuration(h.Get("Ringkv-Ttl")); err == nil {
			e.Expires = e.At.Time().Unix() + int64(ttl.Seconds()) // the header counts from At
		}
		e.Expired = HasExpired(e.Expires, resp)
	}
	if v.Tag == "" {
		v.Tag = `"` + cmp.Or(e.Known, e.Version).String() + `"`
	}
	v.record = record.Record{Key: e.Key, Type: e.Type, Flags: e.Flags, Expires: e.Expires}
	v.record.Version, _ = record.ParseVersion(strings.TrimSuffix(strings.Trim(v.Tag, `"`), "-raw")) // zero is left out
	v.Expired = e.Expired
	v.metadata = metadataOf(v.record)
	return v, nil
}

// metadataOf returns the type, flags and TTL of a record as text.
func metadataOf(rec record.Record) [3]string {
	ttl := "no ttl"
	if rec.Expires != 0 {
		ttl = "until " + output.ShortTime(time.Unix(rec.Expires, 0))
	}
	return [...]string{cmp.Or(rec.Type, "application/octet-stream"), fmt.Sprint("flags ", rec.Flags), ttl}
}

// compareBodies reads two values up to their first difference, and sets their previews.
func compareBodies(v, w *Value) (same bool, err error) {
	for from := int64(0); ; from += chunkSize {
		a, err := io.ReadAll(io.LimitReader(v.body, chunkSize))
		if err != nil {
			return false, client.Truncated(err)
		}
		b, err := io.ReadAll(io.LimitReader(w.body, chunkSize))
		if err != nil {
			return false, client.Truncated(err)
		}
		if equal := bytes.Equal(a, b); !equal || len(a) < chunkSize {
			common := 0
			for common < min(len(a), len(b)) && a[common] == b[common] {
				common++
			}
			v.sameBytes, w.sameBytes = equal, equal
			v.Quote(a, from, common)
			w.Quote(b, from, common)
			if equal && v.Tag != "" && w.Tag != "" {
				v.Text += v.MetadataDiff(w)
				w.Text += w.MetadataDiff(v)
			} else if v.Tag != "" && w.Tag != "" {
				v.HidesTTL = (v.record.Expires == 0) != (w.record.Expires == 0)
			}
			return equal && v.metadata == w.metadata, nil // every value has a type
		}
	}
}

// MetadataDiff returns the metadata of v that differs from w's, in parentheses, or the empty
// string.
func (v *Value) MetadataDiff(w *Value) string {
	var words []string
	for i, word := range v.metadata {
		if word != w.metadata[i] {
			words = append(words, output.Printable(word))
		}
	}
	if len(words) == 0 {
		return ""
	}
	return " (" + strings.Join(words, ", ") + ")"
}

// Quote sets the preview from the part of the value that begins at offset from. The first common
// bytes of the part are the same in the value that v is compared with.
func (v *Value) Quote(part []byte, from int64, common int) {
	if v.Tag == "" {
		v.Text = "-"
		return
	}
	if len(part) > previewWidth && common > previewWidth/2 {
		common -= previewWidth / 4
		for range utf8.UTFMax - 1 {
			if !utf8.RuneStart(part[common]) {
				common++
			}
		}
		part, from = part[common:], from+int64(common)
	}
	end := 0
	var quoted [len(`"\U0010ffff"`)]byte
	for width := len(`""`); end < len(part) && width < previewWidth; {
		_, n := utf8.DecodeRune(part[end:])
		width += len(strconv.AppendQuote(quoted[:0], string(part[end:end+n]))) - len(`""`)
		end += n
	}
	v.Text = strconv.Quote(string(part[:end]))
	v.Part = int64(end) < v.Size || !utf8.Valid(part)
	if from > 0 {
		v.Text = "…" + v.Text
	}
	if from+int64(end) < v.Size {
		v.Text += "…"
	}
}
