package main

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

	"github.com/docker/go-units"
)

const (
	piece = 64 << 10 // bytes of a value that are read at a time
	width = 40       // of what people see of it, about
)

// A value is what a key held at some time.
type value struct {
	tag   string    // its ETag; empty if there was none
	about [3]string // its type, flags and ttl; empty if there was no value
	over  bool      // its ttl is
	size  int64
	body  io.ReadCloser
	text  string // the value, or a part of it, quoted
	part  bool   // it is a part, or not for people
}

// String returns the text, with the size if people can't see it.
func (v *value) String() string {
	if v.part {
		return units.CustomSize("%.3g %s ", float64(v.size), 1024, []string{"B", "KiB", "MiB"}) + v.text
	}
	return v.text
}

// compare returns what a key held at two events, and whether that is the same. The texts of long
// values begin a little before the difference.
func (c *client) compare(ctx context.Context, was, is event) (v, w *value, same bool, err error) {
	err = c.persist(ctx, func() (_ bool, err error) {
		if v, err = c.open(ctx, was); err != nil {
			return false, err
		}
		defer v.body.Close()
		if w, err = c.open(ctx, is); err != nil {
			return false, err
		}
		defer w.body.Close()
		same, err = differ(v, w)
		return false, err
	})
	if err != nil {
		err = fmt.Errorf("%s: %w", shown(cmp.Or(was.Key, is.Key)), err)
	}
	return v, w, same, err
}

// open begins to read the value of an event.
func (c *client) open(ctx context.Context, e event) (*value, error) {
	v := &value{size: e.Size, body: http.NoBody}
	switch {
	case !e.put():
		return v, nil
	case e.Value != nil:
		v.body = io.NopCloser(strings.NewReader(*e.Value))
	case e.ValueBase64 != nil:
		v.body = io.NopCloser(bytes.NewReader(e.ValueBase64))
	default:
		resp, err := c.ask(ctx, request{path: "/at/" + e.At.String() + "/kv/" + e.Key,
			query: url.Values{"raw": {""}}})
		if err != nil {
			return nil, err
		}
		h := resp.Header
		v.body, v.tag, e.Type = resp.Body, h.Get("ETag"), h.Get("Content-Type")
		v.size = max(v.size, resp.ContentLength)                      // /log/ may not have said it
		e.Flags, _ = strconv.ParseUint(h.Get("Ringkv-Flags"), 10, 64) // there may be none
		if ttl, err := time.ParseDuration(h.Get("Ringkv-Ttl")); err == nil {
			e.Expires = e.At.Time().Unix() + int64(ttl.Seconds()) // what it had left at that moment
		}
		e.Over = isOver(e.Expires, resp)
	}
	if v.tag == "" {
		v.tag = `"` + cmp.Or(e.Known, e.Version).String() + `"`
	}
	v.over = e.Over
	v.about = [...]string{cmp.Or(e.Type, "application/octet-stream"), fmt.Sprint("flags ", e.Flags),
		"no ttl"}
	if e.Expires != 0 {
		v.about[2] = "until " + clock(time.Unix(e.Expires, 0))
	}
	return v, nil
}

// differ reads two values up to where they differ.
func differ(v, w *value) (same bool, err error) {
	for from := int64(0); ; from += piece {
		a, err := io.ReadAll(io.LimitReader(v.body, piece))
		if err != nil {
			return false, brokenOff(err)
		}
		b, err := io.ReadAll(io.LimitReader(w.body, piece))
		if err != nil {
			return false, brokenOff(err)
		}
		if equal := bytes.Equal(a, b); !equal || len(a) < piece {
			alike := 0
			for alike < min(len(a), len(b)) && a[alike] == b[alike] {
				alike++
			}
			v.quote(a, from, alike)
			w.quote(b, from, alike)
			if equal && v.tag != "" && w.tag != "" {
				v.text += v.unlike(w)
				w.text += w.unlike(v)
			}
			return equal && v.about == w.about, nil // every value has a type
		}
	}
}

// unlike returns what is stored with v, and not with w, in brackets. It is empty if all is alike.
func (v *value) unlike(w *value) string {
	var words []string
	for i, word := range v.about {
		if word != w.about[i] {
			words = append(words, shown(word))
		}
	}
	if len(words) == 0 {
		return ""
	}
	return " (" + strings.Join(words, ", ") + ")"
}

// quote makes the text from a part of the value, of which the first bytes are alike elsewhere.
func (v *value) quote(part []byte, from int64, alike int) {
	if v.tag == "" {
		v.text = "-"
		return
	}
	if len(part) > width && alike > width/2 {
		alike -= width / 4
		for range utf8.UTFMax - 1 {
			if !utf8.RuneStart(part[alike]) {
				alike++
			}
		}
		part, from = part[alike:], from+int64(alike)
	}
	shown := 0
	for v.text = `""`; shown < len(part) && len(v.text) < width; {
		_, n := utf8.DecodeRune(part[shown:])
		shown += n
		v.text = strconv.Quote(string(part[:shown]))
	}
	v.part = int64(shown) < v.size || !utf8.Valid(part)
	if from > 0 {
		v.text = "…" + v.text
	}
	if from+int64(shown) < v.size {
		v.text += "…"
	}
}
