package httpapi

import (
	"cmp"
	"net/url"
	"strconv"
)

// ParseFlag parses a boolean query parameter, which is true if it is given without a value.
func ParseFlag(query url.Values, name string, set *bool) (err error) {
	if *set, err = strconv.ParseBool(cmp.Or(query.Get(name), strconv.FormatBool(query.Has(name)))); err != nil {
		return BadRequest.WithDetail(name + " is true or false")
	}
	return nil
}
