package consulkv

import (
	"context"
	"fmt"
	"net/url"
	"strings"

	"ringkv/gateway/httpapi"
	"ringkv/gateway/internal/guard"
	"ringkv/gateway/keyname"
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
// to pass checkLimits and checkName, unless it is Consul's.
func keyOf(path string) (string, error) {
	if path == "" {
		return "", nil
	}
	key := httpapi.CleanPath(path)
	if strings.HasPrefix(key+"/", "../") {
		return "", invalidName(keyname.ValidateAsConsul(key))
	}
	return key, nil
}

func invalidName(why error) error { return status500(httpapi.BadKey, "invalid key name, "+why.Error()) }

// checkName refuses the names that Consul's validation refuses, unless ringkv has such a key: a Consul without
// that validation has served it until its adoption. A client that may not read the key learns nothing of it.
func (s *server) checkName(ctx context.Context, q *query) error {
	why := keyname.ValidateAsConsul(q.key)
	if why == nil {
		return nil
	}
	exists, err := s.exists(ctx, q)
	if exists || err != nil && !guard.IsDenied(err) {
		return err
	}
	return invalidName(why)
}

// exists reports whether a request names a key that has a value, or the prefix of one that the client may read.
func (s *server) exists(ctx context.Context, q *query) (bool, error) {
	key, err := q.client.Key(ctx, guard.Read, q.key)
	if err != nil {
		return false, err
	} else if !q.prefix {
		rec, err := s.storeFor(q).Get(ctx, key, consistent)
		return rec.Exists(), err
	}
	scan := s.storeFor(q).Scan(q.client, guard.Range{Prefix: q.key})
	scan.Limit = 1
	for page, err := range scan.Pages(ctx) {
		if err != nil || page.Len() > 0 {
			return err == nil, err
		}
		scan.Limit = 0 // the first key is denied
	}
	return false, nil
}

// checkPrintable refuses a path with a character that Consul doesn't take. Most come unseen, with a
// key that was copied from a web page.
func checkPrintable(path string) error {
	if r, found := keyname.Unprintable(path); found {
		return httpapi.BadKey.WithDetail(fmt.Sprintf("the key has the "+
			"character %U, which can't be seen or looks like a space: type the key again", r))
	}
	return nil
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
