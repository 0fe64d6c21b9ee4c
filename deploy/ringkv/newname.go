package main

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"strings"

	"ringkv/deploy/ringkv/internal/output"
	"ringkv/hashring/base/keyname"
)

// This file checks the name that a user has typed for a new key. The web page has the same rules, and both are tested
// against hashring/base/keyname/testdata/names.json.

// confirmNewName returns an error unless a key that doesn't exist may be created. It warns of a name that is probably
// a mistake, and on a terminal it also asks, unless ask is nil. hasValue is false for an empty value or a folder.
func (c call) confirmNewName(ctx context.Context, key string, hasValue bool, ask askFunc) error {
	if err := checkNewName(key); err != nil {
		return err
	}
	warning := nameWarning(key, hasValue)
	if warning == "" {
		return nil
	}
	hint("%s", warning)
	c.gateway.MuteNameWarnings()
	if ask == nil || !output.IsTerminal(os.Stdin) || !output.IsTerminal(os.Stderr) {
		return nil
	}
	return ask(ctx, "Use this name? [y/N] ")
}

// confirmName is confirmNewName for a key that may exist. Such a key gets only the warning.
func (c call) confirmName(ctx context.Context, key string, hasValue bool, ask askFunc) error {
	if keyname.CheckPath(key) != nil { // the gateway creates no such key, and says why
		return nil
	}
	return c.confirmNewName(ctx, key, hasValue, func(ctx context.Context, question string) error {
		// A folder's name may exist as an empty marker.
		if key != asFolder(key) && c.gateway.CheckExists(ctx, key) == nil {
			return nil
		}
		return ask(ctx, question)
	})
}

var urlScheme = regexp.MustCompile(`^[A-Za-z][A-Za-z0-9+.-]*://`)

// nameWarning says why a valid name is probably a mistake. It returns "" for an ordinary name.
func nameWarning(key string, hasValue bool) string {
	switch general := keyname.Warning(key); {
	case urlScheme.MatchString(key):
		return fmt.Sprintf("%s… looks like a URL, but names keys in this cluster: nothing is stored anywhere else, "+
			"so this is not a backup. For that, use ringkv backup", urlScheme.FindString(key))
	case general != "":
		return general
	case hasValue && strings.HasSuffix(key, "/"):
		return fmt.Sprintf("%s ends in a slash, so lists show a folder, and not this value. Add the key's name: is a "+
			"variable of the shell not set?", printable(key))
	case strings.Contains(key, " /") || strings.Contains(key, "/ "):
		return fmt.Sprintf("the key %q has a space beside a slash, and only looks like the key without it", key)
	}
	return ""
}
