package syntax

import (
	"bytes"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"ringkv/gateway/formats/valuetext"
)

// This file finds the accidents that can happen to a text of any format.

// findReencoding returns an error if a value in plain UTF-8 gets another encoding, a byte order mark or NUL bytes, as from
// PowerShell. Its readers expect neither. Those of any other old value may.
func findReencoding(old, value []byte) *Error {
	from, to, changed := valuetext.Reencoded(old, value)
	if !changed || from != valuetext.UTF8 {
		return nil
	}
	return &Error{Line: 1, Reason: fmt.Sprintf("it is %s, and the old value was plain UTF-8 (save the file as UTF-8, "+
		"without a byte order mark)", to)}
}

// findConflict returns the first merge conflict: Git's three markers, in their order.
func findConflict(c *content) *Error {
	if c.encoding == valuetext.Binary {
		return nil
	}
	number, start, isDivided := 0, 0, false
	for line := range bytes.Lines(c.text) {
		number++
		line = bytes.TrimRight(line, " \t\r\n")
		marker, _, _ := bytes.Cut(line, []byte(" ")) // the name of a branch may follow
		switch {
		case start == 0 && string(marker) == "<<<<<<<":
			start = number
		case start > 0 && string(line) == "=======":
			isDivided = true
		case isDivided && string(marker) == ">>>>>>>":
			return &Error{Line: start, Reason: fmt.Sprintf("a merge conflict begins here, and ends at line %d "+
				"(resolve it, and remove its markers)", number)}
		}
	}
	return nil
}

var (
	// fileName matches a path, but neither a URL nor a setting.
	fileName      = regexp.MustCompile(`^([A-Za-z]:\\)?[\pL\pN_./\\~@-]+$`)
	moreThanNames = regexp.MustCompile(`\S +\S|[=<]`)
	oneSetting    = regexp.MustCompile(`^[\w.-]+(: | ?= ?)[^=]`)
)

// settingsExtensions are those of formats in which a file's name alone means nothing. A key such as tls/ca.pem may well
// hold a path.
var settingsExtensions = []string{".properties", ".ini", ".toml", ".hcl", ".xml"}

// findFileName returns an error if the name of a file replaces settings or several lines of prose, or is stored in a key
// that is named after that file of settings. Any other key may be meant to hold a name.
func findFileName(key string, was, is *content) *Error {
	old, trimmed := bytes.TrimSpace(was.text), bytes.TrimSpace(is.text)
	if was.encoding == valuetext.Binary || !fileName.Match(trimmed) {
		return nil
	}
	name := strings.ReplaceAll(string(trimmed), `\`, "/")
	extension := extensionOf(name)
	fitsKey := extension == extensionOf(key) || formatOfName(key) == ""
	if extension == "" || formatOfName(name) == "" || !fitsKey {
		return nil
	}
	hadLines := bytes.Contains(old, []byte("\n")) && moreThanNames.Match(old)
	isOwnName := path.Base(name) == path.Base(key) && slices.Contains(settingsExtensions, extension)
	if hadLines || oneSetting.Match(old) || (isOwnName && len(old) == 0) {
		return &Error{Line: 1, Reason: "this is only a file's name (store the file's content)"}
	}
	return nil
}
