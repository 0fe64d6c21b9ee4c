package webui

import (
	"errors"
	"hash/fnv"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"
)

const maxLabel = 40 // characters; that many fit on a phone's screen

// CheckLabel validates the gateway's -label.
func CheckLabel(label string) error {
	if utf8.RuneCountInString(label) > maxLabel {
		return errors.New("want 40 characters at most")
	}
	notPrintable := func(r rune) bool { return !unicode.IsPrint(r) }
	if !utf8.ValidString(label) || strings.ContainsFunc(label, notPrintable) {
		return errors.New("want a name such as Staging")
	}
	return nil
}

var production = regexp.MustCompile(`(?i)\bprod`)

// colour returns the colour of a label, one of those in files/style.css. Red is reserved for
// production. Other labels are hashed, so that all gateways of a cluster agree.
func colour(label string) string {
	if production.MatchString(label) {
		return "red"
	}
	others := []string{"amber", "green", "teal", "blue", "violet", "pink"}
	hash := fnv.New32a()
	_, _ = hash.Write([]byte(label)) // never fails
	return others[hash.Sum32()%uint32(len(others))]
}
