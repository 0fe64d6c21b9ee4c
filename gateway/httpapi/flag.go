package httpapi

import (
	"net/url"
	"strings"
)

// ParseFlag parses a boolean query parameter, which is true if it is given without a value.
func ParseFlag(query url.Values, name string, set *bool) error {
	on, valid := FlagValue(query.Get(name))
	if !valid {
		return BadRequest.WithDetail(name + " is true or false")
	}
	*set = on && query.Has(name)
	return nil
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
