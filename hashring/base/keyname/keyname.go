// Package keyname has the rules for the names of keys, which all routes and commands share. It does no I/O, and
// says nothing of permissions or of reserved keys.
//
//	Check         what can be a key                    "a\tb", "a/./b"   /v1/txn, /import, and ?key= elsewhere
//	CheckPath     what a path of ringkv can name       "a//b", "a "      /kv/, /log/, /undo/
//	CheckConsul   what every Consul takes in a path    "a/b"             /v1/kv/, which also takes "a "
//
// Each rule takes only names that the one above it takes. Every key can be read, deleted and restored by
// ?key=, and whoever stores one beyond the last rule gets a Warning. Start reading at Check.
package keyname

import (
	"errors"
	"fmt"
	"net/url"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"
	"golang.org/x/text/unicode/rangetable"
)

// MaxLen is the length of the longest key, in bytes.
const MaxLen = 1024

const (
	// WarningHeader is the header of a response that has a Warning about a key which the request stores.
	WarningHeader = "Ringkv-Warning"
	// WarningNameHeader names the first warning of a response, if programs act on it.
	WarningNameHeader = "Ringkv-Warning-Name"
	// WarningOfName names a Warning.
	WarningOfName = "key_name"
	// EchoHeader is the header of a response that repeats the request's ?key=. If it is missing, a
	// proxy may have dropped that parameter, and the response is about other keys.
	EchoHeader = "Ringkv-Key"
)

// These are the errors of Check.
var (
	ErrEmpty   = errors.New("the key is empty")
	ErrTooLong = errors.New("a key has at most 1024 bytes")
	ErrNotUTF8 = errors.New("a key is valid UTF-8")
)

// Check returns an error unless name can be a key.
func Check(name string) error {
	switch {
	case name == "":
		return ErrEmpty
	case len(name) > MaxLen:
		return ErrTooLong
	case !utf8.ValidString(name):
		return ErrNotUTF8
	}
	return nil
}

// CheckPath returns an error unless a key may stand in the path of ringkv's own routes. Clients and proxies
// remove dot segments, so the request could reach another key.
func CheckPath(name string) error {
	if err := Check(name); err != nil {
		return err
	}
	if strings.ContainsFunc(name, unicode.IsControl) {
		return errors.New("a key in a path is UTF-8 without control characters")
	}
	if hasSegment(name, ".") || hasSegment(name, "..") {
		return errors.New(`a key has no path segment "." or ".."`)
	}
	return nil
}

func hasSegment(name, wanted string) bool {
	for segment := range strings.SplitSeq(name, "/") {
		if segment == wanted {
			return true
		}
	}
	return false
}

// CheckConsul returns an error unless Consul's KV API takes a key or a prefix as it is. It cleans some names,
// which makes them other keys, and refuses others.
func CheckConsul(name string) error {
	if name == "" {
		return nil
	}
	if err := Check(name); err != nil {
		return err
	}
	if r, found := Unprintable(name); found {
		return fmt.Errorf("it has the character %U", r)
	}
	switch {
	case name[0] == '/':
		return errors.New("it begins with a slash")
	case strings.Contains(name, "//"):
		return errors.New("it has two slashes in a row")
	case hasSegment(name, "."):
		return errors.New(`it has the path segment "."`)
	}
	err := ValidateAsConsul(name)
	if err != nil && ValidateAsConsul(strings.ReplaceAll(name, "%", "_")) == nil {
		return fmt.Errorf("Consul decodes its percent signs again, finds a space or two dots, and says that %w", err)
	}
	return err
}

// knownToConsul has the characters that Go knows up to 1.26. A Consul built with that takes later ones for unprintable.
var knownToConsul = rangetable.Assigned("15.0.0")

// Unprintable returns the first character of a name for which Consul refuses a path.
func Unprintable(name string) (_ rune, found bool) {
	for _, r := range name {
		isPrintableASCII := ' ' <= r && r <= '~'
		if !isPrintableASCII && !(unicode.IsPrint(r) && unicode.Is(knownToConsul, r)) {
			return r, true
		}
	}
	return 0, false
}

// These are the errors of ValidateAsConsul, in Consul's words.
var (
	ErrTraversal = errors.New("path traversal is not allowed")
	ErrSpaces    = errors.New("leading/trailing spaces are not allowed")
)

// ValidateAsConsul refuses what Consul has refused since 1.22, unless disable_kv_key_validation is set. It
// decodes the name once more, to find what somebody may have hidden from a proxy.
func ValidateAsConsul(name string) error {
	if strings.HasPrefix(name, " ") || strings.HasSuffix(name, " ") {
		return ErrSpaces
	}
	if hasSegment(name, "..") {
		return ErrTraversal
	}
	again, err := url.PathUnescape(name)
	switch {
	case err != nil || again == name:
		return nil
	case strings.Contains(again, ".."):
		return ErrTraversal
	case strings.Contains(again, " "):
		return ErrSpaces
	}
	return nil
}

// Warning returns what to tell whoever stores a key, in printable ASCII. It is empty for an ordinary name.
func Warning(key string) string {
	if err := CheckConsul(key); err != nil {
		if CheckConsul(strings.NewReplacer("%", "_", " ", "_").Replace(key)) == nil {
			return fmt.Sprintf("Consul 1.22 and later refuse the key %+.200q, though ringkv takes it: %v", key, err)
		}
		who := "ringkv get and ringkv rm"
		if strings.Contains(key, "\x00") { // no argument of a command can have it
			who = "A request for /kv/?key=, with %00,"
		}
		return fmt.Sprintf("Consul's clients can't name the key %+.200q: %v. %s can", key, err, who)
	}
	if !norm.NFC.IsNormalString(key) {
		return fmt.Sprintf("the key %+.200q is not in Unicode's composed form (NFC), and only looks like the key "+
			"%+.200q that people type", key, norm.NFC.String(key))
	}
	previous := rune(0)
	for _, r := range key { // a variation selector belongs behind an emoji, the digit of a keycap, or an ideograph
		if r > unicode.MaxLatin1 && (unicode.Is(unicode.Other_Default_Ignorable_Code_Point, r) ||
			(previous <= unicode.MaxASCII && unicode.IsLetter(previous) && unicode.Is(unicode.Variation_Selector, r))) {
			return fmt.Sprintf("the key %+.200q has the invisible character %U, and only looks like the key without it", key, r)
		}
		previous = r
	}
	return ""
}
