package list

import (
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"ringkv/gateway/httpapi"
	"ringkv/hashring/base/keyname"
)

// These count the keys and folders of a page together. A larger ?limit is reduced to maxLimit.
const (
	defaultLimit = 1000
	maxLimit     = 10_000
)

// A request is what the path and the parameters ask for.
type request struct {
	folder            string // ends in a slash, or is empty for the top level
	after             string
	limit             int
	recursive, values bool
}

func parseRequest(w http.ResponseWriter, r *http.Request) (req request, err error) {
	query, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return req, httpapi.BadRequest.WithDetail("the query is not valid: " + err.Error())
	}
	keyInQuery := httpapi.HasKeyInQuery(r, route)
	if r.URL.Path != route || query.Get("key") != "" {
		if req.folder, err = httpapi.PathKey(r, route); err != nil {
			return req, err
		}
		req.folder = strings.TrimSuffix(req.folder, "/") + "/"
	}
	if len(req.folder) > keyname.MaxLen {
		return req, httpapi.KeyTooLong.WithDetail(keyname.ErrTooLong.Error())
	}
	if keyInQuery {
		httpapi.EchoKey(w, query.Get("key"))
		query.Del("key")
	}
	query.Del("token")
	req.limit = defaultLimit
	for _, name := range slices.Sorted(maps.Keys(query)) {
		if err := req.set(query, name); err != nil {
			return req, err
		}
		if len(query[name]) > 1 {
			return req, httpapi.BadRequest.WithDetail(name + " is given more than once: leave out all but one")
		}
	}
	return req, nil
}

// set takes one parameter of the query.
func (req *request) set(query url.Values, name string) error {
	switch value := query.Get(name); name {
	case "recursive":
		return httpapi.ParseFlag(query, name, &req.recursive)
	case "values":
		return httpapi.ParseFlag(query, name, &req.values)
	case "limit":
		limit, err := strconv.Atoi(value)
		if err != nil || limit < 1 {
			return httpapi.BadRequest.WithDetail("limit is a number of keys and folders, such as limit=100")
		}
		req.limit = min(limit, maxLimit)
	case "after":
		if value != "" && keyname.Check(value) != nil {
			return httpapi.BadRequest.WithDetail("after is the name of a key or folder: send the last page's next")
		}
		req.after = value
	default:
		return httpapi.BadRequest.WithDetail(fmt.Sprintf(
			"there is no parameter %.40q: /list/ takes recursive, values, limit and after", name))
	}
	return nil
}
