package guards

import (
	"context"
	"fmt"
	"regexp"
	"strings"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/hashring/base/keyname"
)

// This file checks the name that a user has typed for a new key. The web page has the same rules, and both are tested
// against hashring/base/keyname/testdata/names.json.

// ConfirmNewName returns an error unless a key that doesn't exist may be created. It warns of a name that is probably
// a mistake, and on a terminal it also asks, unless ask is nil. hasValue is false for an empty value or a folder.
func ConfirmNewName(ctx context.Context, c cli.Call, key string, hasValue bool, ask cli.AskFunc) error {
	if err := CheckNewName(key); err != nil {
		return err
	}
	warning := NameWarning(key, hasValue)
	if warning == "" {
		return nil
	}
	c.Hint("%s", warning)
	c.Gateway.MuteNameWarnings()
	if ask == nil || !c.IsInteractive() {
		return nil
	}
	return ask(ctx, "Use this name? [y/N] ")
}

// ConfirmName is ConfirmNewName for a key that may exist. Such a key gets only the warning.
func ConfirmName(ctx context.Context, c cli.Call, key string, hasValue bool, ask cli.AskFunc) error {
	if keyname.CheckPath(key) != nil { // the gateway creates no such key, and says why
		return nil
	}
	return ConfirmNewName(ctx, c, key, hasValue, func(ctx context.Context, question string) error {
		// A folder's name may exist as an empty marker.
		if key != cli.AsFolder(key) && c.Gateway.CheckExists(ctx, key) == nil {
			return nil
		}
		return ask(ctx, question)
	})
}

var UrlScheme = regexp.MustCompile(`^[A-Za-z][A-Za-z0-9+.-]*://`)

// NameWarning says why a valid name is probably a mistake. It returns "" for an ordinary name.
func NameWarning(key string, hasValue bool) string {
	switch general := keyname.Warning(key); {
	case UrlScheme.MatchString(key):
		return fmt.Sprintf("%s… looks like a URL, but names keys in this cluster: nothing is stored anywhere else, "+
			"so this is not a backup. For that, use ringkv backup", UrlScheme.FindString(key))
	case general != "":
		return general
	case hasValue && strings.HasSuffix(key, "/"):
		return fmt.Sprintf("%s ends in a slash, so lists show a folder, and not this value. Add the key's name: is a "+
			"variable of the shell not set?", output.Printable(key))
	case strings.Contains(key, " /") || strings.Contains(key, "/ "):
		return fmt.Sprintf("the key %q has a space beside a slash, and only looks like the key without it", key)
	}
	return ""
}
