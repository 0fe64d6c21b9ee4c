package consulkv

import (
	"fmt"
	"net/url"
	"strings"
	"unicode"

	"ringkv/gateway/httpapi"
	"ringkv/hashring/base/keyname"
)

// This file applies the rules of package keyname as Consul does, and in its words.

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

// keyOf returns the key that a path names. The path is decoded, and has no prefix any more. The key has yet
// to pass checkLimits, unless it is Consul's. Apart from a path that leaves the root, it takes the names that Consul
// has refused since 1.22, because the clients of an older Consul use them.
func keyOf(path string) (string, error) {
	if path == "" {
		return "", nil
	}
	key := httpapi.CleanPath(path)
	if strings.HasPrefix(key+"/", "../") {
		return "", status500(httpapi.BadKey, "invalid key name, "+keyname.ValidateAsConsul(key).Error())
	}
	return key, nil
}

// checkPrintable refuses a path with a character that Consul doesn't take. Most come unseen, with a
// key that was copied from a web page.
func checkPrintable(path string) error {
	r, found := keyname.Unprintable(path)
	if !found {
		return nil
	}
	reason := "can't be seen or looks like a space: type the key again"
	if unicode.IsPrint(r) {
		reason = "is too new for Consul's API: choose another name, or use /kv/"
	}
	return httpapi.BadKey.WithDetail(fmt.Sprintf("the key has the character %U, which %s", r, reason))
}

// checkLimits refuses keys and prefixes that Consul takes and ringkv doesn't.
func checkLimits(key string) error {
	switch keyname.Check(key) {
	case keyname.ErrTooLong:
		return badRequest("a key of ringkv has at most 1024 bytes")
	case keyname.ErrNotUTF8:
		return badRequest("a key of ringkv is valid UTF-8")
	}
	return nil
}
