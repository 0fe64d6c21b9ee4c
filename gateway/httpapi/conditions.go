package httpapi

import (
	"encoding/hex"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"ringkv/gateway/coordinator"
	"ringkv/gateway/record"
)

// A tagList is what an If-Match or If-None-Match header names.
type tagList struct {
	any  bool     // "*": whatever is there
	tags []string // as they were sent
}

// firstTag returns the entity tag that s begins with, empty if there is none.
func firstTag(s string) string {
	inside, quoted := strings.CutPrefix(strings.TrimPrefix(s, "W/"), `"`)
	end := strings.IndexFunc(inside, func(r rune) bool { return r == '"' || r <= ' ' || r == 0x7f })
	if !quoted || end < 0 || inside[end] != '"' {
		return ""
	}
	return s[:len(s)-len(inside)+end+1]
}

// names reports whether the list names what is there, in one of these forms. A weak tag never names
// it strongly.
func (l *tagList) names(r *record.Record, weakly bool, forms ...string) bool {
	if !r.Exists() || l.any {
		return r.Exists()
	}
	return slices.ContainsFunc(forms, func(form string) bool {
		etag := entityTag(r.Known(), form)
		return slices.Contains(l.tags, etag) || weakly && slices.Contains(l.tags, "W/"+etag)
	})
}

// A value has one version, and two forms with a tag each: one URL may show both, and a cache must
// not take one for the other (RFC 9110, 8.8.3.3). A write may name either.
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
		return nil, newProblem(NotSupported, "If-Unmodified-Since is not supported: send the ETag "+
			"that you have seen as If-Match")
	case !valid || !alsoValid:
		return nil, newProblem(BadRequest, "If-Match and If-None-Match want versions in quotes "+
			"as in ETag, with commas between, or * alone")
	case match == nil && unless == nil:
		return nil, nil
	}
	return func(present record.Record) bool {
		return (match == nil || match.names(&present, false, asJSON, asRaw)) &&
			(unless == nil || !unless.names(&present, true, asJSON, asRaw))
	}, nil
}

// tagsIn reads all headers of one name as one list, nil if there is none. If something in it isn't
// valid, the list ends there.
func tagsIn(lines []string) (list *tagList, valid bool) {
	if lines == nil {
		return nil, true
	}
	list = new(tagList)
	rest := strings.Join(lines, ",")
	list.tags = make([]string, 0, strings.Count(rest, `",`)+1) // to grow it would take 5 times that
	for {
		if rest = strings.TrimLeft(rest, " \t,"); rest == "" {
			return list, list.any != (len(list.tags) > 0)
		}
		if rest[0] == '*' {
			list.any, rest = true, rest[1:]
		} else {
			tag := firstTag(rest)
			if tag == "" {
				return list, false
			}
			list.tags = append(list.tags, tag)
			rest = rest[len(tag):]
		}
		if rest = strings.TrimLeft(rest, " \t"); rest != "" && rest[0] != ',' {
			return list, false
		}
	}
}

// consulOnly are the parameters of Consul's KV that /kv/ doesn't have. To ignore one would do
// something else than the client asked for. The rest, such as ?consistent or ?pretty, is harmless.
var consulOnly = []string{"acquire", "cas", "datacenter", "dc", "flags", "index", "keys", "ns",
	"partition", "recurse", "release", "separator", "wait"}

// checkParameters refuses parameters that have no effect on /kv/.
func checkParameters(r *http.Request) error {
	if r.URL.RawQuery == "" { // as almost always
		return nil
	}
	if hasParameter(r, "ttl") && r.Method != http.MethodPut {
		return newProblem(BadRequest, "ttl goes with a PUT: it says when the new value expires")
	}
	for _, name := range consulOnly {
		if hasParameter(r, name) {
			return newProblem(NotSupported, "?"+name+" is for Consul's API, which is at /v1/kv/. If "+
				"a tool of Consul sent this, CONSUL_HTTP_ADDR must not end in a slash. For writes "+
				"with a condition, /kv/ has If-Match, and If-None-Match: *")
		}
	}
	return nil
}

// hasParameter reports whether the query has a parameter of that name, with or without a value.
func hasParameter(r *http.Request, name string) bool {
	_, given := parameter(r, name)
	return given
}

// parameter returns the first value of that name in the query that can be decoded, and whether the
// name is there at all. A name that is percent-encoded is the same name: else ?%63as would be
// ignored. A semicolon is part of a value, as it is of a key in the path. net/url would leave out
// the parameter.
func parameter(r *http.Request, name string) (_ string, given bool) {
	for rest := r.URL.RawQuery; rest != ""; {
		var p string
		p, rest, _ = strings.Cut(rest, "&")
		p, encoded, _ := strings.Cut(p, "=")
		if !spells(p, name) {
			continue
		}
		given = true
		if value, err := url.QueryUnescape(encoded); err == nil {
			return value, true
		}
	}
	return "", given
}

// spells reports whether encoded stands for name, which has no spaces. It allocates nothing, since a
// query may have thousands of names, and is searched many times.
func spells(encoded, name string) bool {
	for _, want := range []byte(name) {
		var got [1]byte
		if len(encoded) >= 3 && encoded[0] == '%' {
			_, _ = hex.Decode(got[:], []byte(encoded[1:3])) // else it stays 0, which is in no name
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
		return "", newProblem(BadKey, "name a key: "+r.URL.Path+"?key=mykey1")
	}
	return checkKey(key)
}
