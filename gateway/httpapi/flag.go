package httpapi

import (
	"net/http"
	"net/url"
	"strings"
)

// ParseFlag parses a boolean query parameter, which is true if it is given without a value. All of ringkv's own routes
// use it. Consul's API doesn't, since Consul takes ?stale=false as true.
func ParseFlag(query url.Values, name string, set *bool) error {
	return parseFlag(name, query[name], set)
}

func parseFlag(name string, values []string, set *bool) error {
	*set = false
	for i, value := range values {
		on, valid := FlagValue(value)
		if !valid {
			return BadRequest.WithDetail(name + " is true or false")
		} else if i > 0 && on != *set {
			return BadRequest.WithDetail(name + " is given more than once, as both true and false: leave one out")
		}
		*set = on
	}
	return nil
}

// parseRequestFlag is ParseFlag for reads of /kv/, which avoid the allocations of url.Values.
func parseRequestFlag(r *http.Request, name string, set *bool) error {
	values := make([]string, 0, 1)
	for p := range strings.SplitSeq(r.URL.RawQuery, "&") {
		if given, value, _ := strings.Cut(p, "="); decodesTo(given, name) {
			if decoded, err := url.QueryUnescape(value); err == nil {
				value = decoded
			}
			values = append(values, value)
		}
	}
	return parseFlag(name, values, set)
}

// FlagValue returns what the value of a boolean query parameter means, and whether it is valid. An empty value is true.
func FlagValue(value string) (on, valid bool) {
	switch strings.ToLower(value) {
	case "", "1", "t", "true", "y", "yes", "on":
		return true, true
	case "0", "f", "false", "n", "no", "off":
		return false, true
	}
	return false, false
}
