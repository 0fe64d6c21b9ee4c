package consulkv

import (
	"errors"
	"fmt"
	"net/url"
	"strings"
	"unicode"
	"unicode/utf8"

	"ringkv/gateway/httpapi"
)

// cleanURL returns where a client should go if the path isn't clean as it was sent, else "". It
// does the same as Go's http.ServeMux in Consul. So what is percent-encoded counts as text, and is
// encoded once more.
func cleanURL(u *url.URL) string {
	sent := u.EscapedPath()
	to := httpapi.CleanPath(sent)
	if to+"/" == kvPath { // ServeMux finds no route, and tries one with a slash at the end
		to = httpapi.CleanPath(u.Path) + "/"
	}
	if to == sent {
		return ""
	}
	return (&url.URL{Path: to, RawQuery: u.RawQuery}).String()
}

// keyOf returns the key that a path names. The path is decoded, and has no prefix any more.
func keyOf(path string) (string, error) {
	if path == "" {
		return "", nil
	}
	key := httpapi.CleanPath(path)
	if err := checkKey(key); err != nil {
		return "", status500(httpapi.BadKey,
			"invalid key name, "+err.Error())
	}
	return key, checkLimits(key)
}

var (
	errTraversal = errors.New("path traversal is not allowed")
	errSpaces    = errors.New("leading/trailing spaces are not allowed")
)

// checkKey refuses what Consul refuses. It decodes the key once more, to find what somebody may
// have hidden from a proxy.
func checkKey(key string) error {
	if strings.HasPrefix(key, " ") || strings.HasSuffix(key, " ") {
		return errSpaces
	}
	if strings.Contains("/"+key+"/", "/../") {
		return errTraversal
	}
	again, err := url.PathUnescape(key)
	switch {
	case err != nil || again == key:
		return nil
	case strings.Contains(again, ".."):
		return errTraversal
	case strings.Contains(again, " "):
		return errSpaces
	}
	return nil
}

// checkPrintable refuses a path with a character that Consul doesn't take. Most come unseen, with a
// key that was copied from a web page.
func checkPrintable(path string) error {
	for _, r := range path {
		if !unicode.IsPrint(r) {
			return httpapi.BadKey.WithDetail(fmt.Sprintf("the key has the "+
				"character %U, which can't be seen or looks like a space: type the key again", r))
		}
	}
	return nil
}

// checkLimits refuses keys that Consul takes and ringkv doesn't.
func checkLimits(key string) error {
	switch {
	case len(key) > httpapi.MaxKey:
		return badRequest("a key of ringkv has at most 1024 bytes")
	case !utf8.ValidString(key):
		return badRequest("a key of ringkv is valid UTF-8")
	}
	return nil
}
