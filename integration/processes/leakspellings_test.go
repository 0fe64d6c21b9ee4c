//go:build integration && linux

package processes

import (
	"encoding/base64"
	"encoding/json"
	"net/url"
	"strings"
)

// This file has the ways to write a name in a request.

// A spelling is a request in which a name has replaced the placeholder.
type spelling struct {
	request string
	// exact says that the route must understand the name. It may take any other spelling for another name, or
	// refuse it.
	exact bool
	// usual says that clients spell names like this.
	usual bool
}

// spell returns the spellings of a name in a request that has one of these placeholders:
//
//	{name}    the end of the path, or ?key= in its place
//	{path}    the end of the path, on a route that doesn't know ?key=
//	{query}   the value of a parameter
//	{base64}  the value of a parameter, in base64
//	{json}    a string in the body
//
// A request without a placeholder has one spelling.
func spell(request, name string) (all []spelling) {
	placeholder := placeholderOf(request)
	before, after, _ := strings.Cut(request, placeholder)
	add := func(exact bool, text string) {
		usual := exact && (len(all) == 0 || strings.HasPrefix(text, "?key="))
		all = append(all, spelling{before + text + after, exact, usual})
	}
	switch placeholder {
	case "":
		return []spelling{{request, true, true}}
	case "{name}", "{path}":
		add(true, escapePath(name))
		add(true, escapeAll("%%%02X", name))
		add(false, url.PathEscape(url.PathEscape(name)))
		add(false, escapePath(viaParent(name)))
		add(false, url.PathEscape(viaParent(name)))
		add(false, "/"+escapePath(name))
		if rest, hasQuery := strings.CutPrefix(after, "?"); hasQuery {
			after = "&" + rest
		}
		add(placeholder == "{name}", "?key="+url.QueryEscape(name))
		add(false, readableKey+"?key="+url.QueryEscape(name))
		add(false, escapePath(name)+"?key="+readableKey)
		add(false, "?key="+readableKey+"&key="+url.QueryEscape(name))
	case "{query}":
		parameter := before[strings.LastIndexAny(before, "?&")+1:]
		add(true, url.QueryEscape(name))
		add(true, escapeAll("%%%02X", name))
		add(false, url.QueryEscape(viaParent(name)))
		add(false, readableKey+"&"+parameter+url.QueryEscape(name))
		add(false, url.QueryEscape(name)+"&"+parameter+readableKey)
	case "{base64}":
		add(true, base64.RawURLEncoding.EncodeToString([]byte(name)))
	case "{json}":
		add(true, quoteJSON(name))
		add(true, `"`+escapeAll(`\u%04x`, name)+`"`)
		add(false, quoteJSON(viaParent(name)))
		add(false, quoteJSON("/"+name))
	}
	return all
}

// placeholderOf returns the placeholder for a name that request has, or "".
func placeholderOf(request string) string {
	for _, placeholder := range []string{"{name}", "{path}", "{query}", "{base64}", "{json}"} {
		if strings.Contains(request, placeholder) {
			return placeholder
		}
	}
	return ""
}

// viaParent returns a name that lies in a readable folder as it stands, and is name once it is cleaned.
func viaParent(name string) string { return "pub/../" + name }

func escapePath(name string) string { return strings.ReplaceAll(url.PathEscape(name), "%2F", "/") }

func quoteJSON(text string) string {
	quoted, _ := json.Marshal(text) // never fails for a string
	return string(quoted)
}
