package httpapi

import (
	"encoding/hex"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/record"
)

// A tagList is the entity tags (ETags) of an If-Match or If-None-Match header.
type tagList struct {
	any  bool     // "*", which matches any existing value
	tags []string // with quotes, and with W/ if they are weak
}

// cutTag returns the entity tag that s begins with, empty if there is none. A version without quotes, as the JSON of a
// response has it, stands for its entity tag.
func cutTag(s string) (tag, rest string) {
	inside, quoted := strings.CutPrefix(strings.TrimPrefix(s, "W/"), `"`)
	if !quoted {
		bare, _, _ := strings.Cut(s, ",")
		version, err := record.ParseVersion(strings.TrimRight(bare, " \t"))
		if err != nil {
			return "", s
		}
		return entityTag(version, asJSON), s[len(bare):]
	}
	end := strings.IndexFunc(inside, func(r rune) bool { return r == '"' || r <= ' ' || r == 0x7f })
	if end < 0 || inside[end] != '"' {
		return "", s
	}
	rest = inside[end+1:]
	return s[:len(s)-len(rest)], rest
}

// matches reports whether the list has the ETag of r in one of these forms. A weak tag matches only
// if weakly is set (RFC 9110, 8.8.3.2).
func (l *tagList) matches(r *record.Record, weakly bool, forms ...string) bool {
	if !r.Exists() || l.any {
		return r.Exists()
	}
	return slices.ContainsFunc(forms, func(form string) bool {
		etag := entityTag(r.Known(), form)
		return slices.Contains(l.tags, etag) || (weakly && slices.Contains(l.tags, "W/"+etag))
	})
}

// A value has one version, and two representations with an ETag each: one URL may serve both, and a
// cache must not confuse them (RFC 9110, 8.8.3.3). A conditional write may use either.
const (
	asJSON = "" // the version alone, as in the answer to a PUT
	asRaw  = "-raw"
)

func entityTag(v record.Version, form string) string {
	var b [48]byte
	return string(append(append(v.AppendText(append(b[:0], '"')), form...), '"'))
}

// Precondition returns the condition that a write's headers set (RFC 9110, 13.1), nil for none.
func Precondition(r *http.Request) (coordinator.Condition, error) {
	match, valid := tagsIn(r.Header["If-Match"])
	unless, alsoValid := tagsIn(r.Header["If-None-Match"])
	switch {
	case match == nil && r.Header["If-Unmodified-Since"] != nil: // RFC 9110, 13.1.4
		return nil, NotSupported.WithDetail("If-Unmodified-Since is not supported: send the ETag " +
			"that you have seen as If-Match")
	case !valid || !alsoValid:
		return nil, BadRequest.WithDetail("If-Match and If-None-Match want versions, or ETags in quotes, " +
			"with commas between, or * alone")
	case match == nil && unless == nil:
		return nil, nil
	}
	return func(present record.Record) bool {
		return (match == nil || match.matches(&present, false, asJSON, asRaw)) &&
			(unless == nil || !unless.matches(&present, true, asJSON, asRaw))
	}, nil
}

// tagsIn parses all header lines of one name as one list, nil if there is none. The list ends at
// the first invalid element.
func tagsIn(lines []string) (list *tagList, valid bool) {
	if lines == nil {
		return nil, true
	}
	list = new(tagList)
	rest := strings.Join(lines, ",")
	// Preallocate: growing by append would allocate five times as much.
	list.tags = make([]string, 0, strings.Count(rest, `",`)+1)
	for {
		if rest = strings.TrimLeft(rest, " \t,"); rest == "" {
			return list, list.any != (len(list.tags) > 0)
		}
		if rest[0] == '*' {
			list.any, rest = true, rest[1:]
		} else {
			var tag string
			if tag, rest = cutTag(rest); tag == "" {
				return list, false
			}
			list.tags = append(list.tags, tag)
		}
		if rest = strings.TrimLeft(rest, " \t"); rest != "" && rest[0] != ',' {
			return list, false
		}
	}
}

// consulOnly are the parameters of Consul's KV API that /kv/ refuses, because ignoring one would
// change what the request means. The others, such as ?consistent or ?pretty, are harmless.
var consulOnly = []string{"acquire", "cas", "datacenter", "dc", "flags", "index", "keys", "ns",
	"partition", "recurse", "release", "separator", "wait"}

// checkParameters refuses parameters that have no effect on /kv/.
func checkParameters(r *http.Request) error {
	if r.URL.RawQuery == "" { // the common case
		return nil
	}
	if hasParameter(r, "ttl") && r.Method != http.MethodPut {
		return BadRequest.WithDetail("ttl goes with a PUT: it says when the new value expires")
	}
	for _, name := range consulOnly {
		if hasParameter(r, name) {
			return errConsulOnly(name)
		}
	}
	return nil
}

func errConsulOnly(name string) error {
	return NotSupported.WithDetail("?" + name + " is for Consul's API, which is at /v1/kv/. If " +
		"a tool of Consul sent this, CONSUL_HTTP_ADDR must not end in a slash. For writes " +
		"with a condition, /kv/ has If-Match, and If-None-Match: *")
}

// hasParameter reports whether the query has a parameter of that name, with or without a value.
func hasParameter(r *http.Request, name string) bool {
	_, given := parameter(r, name)
	return given
}

// parameter returns the first decodable value of a query parameter, and whether the parameter is
// present. Names are compared after percent-decoding, or ?%63as would be ignored. A semicolon is
// part of a value, as it is of a key in the path; net/url would drop such a parameter.
func parameter(r *http.Request, name string) (_ string, given bool) {
	for rest := r.URL.RawQuery; rest != ""; {
		var p string
		p, rest, _ = strings.Cut(rest, "&")
		p, encoded, _ := strings.Cut(p, "=")
		if !decodesTo(p, name) {
			continue
		}
		given = true
		if value, err := url.QueryUnescape(encoded); err == nil {
			return value, true
		}
	}
	return "", given
}

// decodesTo reports whether encoded is a percent-encoding of name, which has no spaces. It doesn't
// allocate, since a query may have thousands of names, and is searched many times.
func decodesTo(encoded, name string) bool {
	for _, want := range []byte(name) {
		var got [1]byte
		if len(encoded) >= 3 && encoded[0] == '%' {
			_, _ = hex.Decode(got[:], []byte(encoded[1:3])) // on error got stays 0, which no name has
			encoded = encoded[3:]
		} else {
			encoded = encoded[copy(got[:], encoded):]
		}
		if got[0] != want {
			return false
		}
	}
	return encoded == ""
}

// QueryKey returns the key that ?key= names.
func QueryKey(r *http.Request) (string, error) {
	key, _ := parameter(r, "key")
	if key == "" {
		return "", BadKey.WithDetail("name a key: " + r.URL.Path + "?key=mykey1")
	}
	return checkKey(key)
}
