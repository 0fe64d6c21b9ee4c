package syntax

import (
	"bytes"
	"fmt"
	"regexp"

	"ringkv/gateway/valuetext"
)

// This file finds the accidents that can happen to a text of any format.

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
)

// findFileName returns an error if the name of a file replaces several lines of settings or prose. A key that is new, or
// has had a name or a list of names, may be meant to hold one.
func findFileName(key string, was, is *content) *Error {
	old, name := bytes.TrimSpace(was.text), bytes.TrimSpace(is.text)
	hadLines := was.encoding != valuetext.Binary && bytes.Contains(old, []byte("\n"))
	if !hadLines || !fileName.Match(name) || !moreThanNames.Match(old) {
		return nil
	}
	extension := extensionOf(string(name))
	fitsKey := extension == extensionOf(key) || formatOfName(key) == ""
	if extension == "" || formatOfName(string(name)) == "" || !fitsKey {
		return nil
	}
	return &Error{Line: 1, Reason: "this is only a file's name (store the file's content)"}
}
