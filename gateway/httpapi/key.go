package httpapi

import (
	"net/http"
	"path"
	"strings"
	"unicode"
	"unicode/utf8"
)

// MaxKey is the length of the longest key, in bytes.
const MaxKey = 1024

// PathKey returns the key that a request names: the rest of its path behind prefix, percent-decoded
// once. The router has matched the prefix against the path as it was sent. A key that isn't valid
// comes back as a problem.
func PathKey(r *http.Request, prefix string) (string, error) {
	// URL.Path is the path as it was sent, decoded once, and never cleaned. The prefix has no
	// escapes, so it has the same length in both forms.
	return checkKey(r.URL.Path[len(prefix):])
}

// CheckKey returns a problem unless /kv/ takes key.
func CheckKey(key string) error {
	_, err := checkKey(key)
	return err
}

// checkKey returns key if it is valid: 1 to MaxKey bytes of UTF-8 without control characters, in
// which no segment between slashes is "." or "..".
func checkKey(key string) (string, error) {
	switch {
	case key == "":
		return "", BadKey.WithDetail("the key is empty: name one behind /kv/. /v1/kv/?keys lists all")
	case len(key) > MaxKey:
		return "", KeyTooLong.WithDetail("a key has at most 1024 bytes")
	case !plainText(key):
		return "", BadKey.WithDetail("a key is UTF-8 without control characters")
	case hasDotSegment(key):
		return "", BadKey.WithDetail("a key has no path segment \".\" or \"..\"")
	}
	return key, nil
}

// plainText reports whether s is UTF-8 without control characters, those of C1 (U+0080 to U+009F)
// included.
func plainText(s string) bool {
	return utf8.ValidString(s) && !strings.ContainsFunc(s, unicode.IsControl)
}

func hasDotSegment(key string) bool {
	for segment := range strings.SplitSeq(key, "/") {
		if segment == "." || segment == ".." {
			return true
		}
	}
	return false
}

// CleanPath is path.Clean for clients of Consul, but a slash at the end stays: foo/ and foo are two
// keys. Paths below /kv/ are never cleaned.
func CleanPath(p string) string {
	clean := path.Clean(p)
	if strings.HasSuffix(p, "/") && !strings.HasSuffix(clean, "/") {
		clean += "/"
	}
	return clean
}
