package checkout

import (
	"fmt"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"
)

// This file finds names that differ only in their Unicode form. A keyboard writes é as one character (NFC), and
// macOS may write it as e and a combining accent (NFD). They look the same, and are different keys.

// A lookalike is a key that exists, or is to be created.
type lookalike struct {
	key     string
	deleted bool // the plan deletes this key
}

// lookalikes holds the keys that aren't ASCII, by their NFC.
type lookalikes map[string]lookalike

func (l lookalikes) add(key string, deleted bool) {
	if strings.ContainsFunc(key, func(r rune) bool { return r >= utf8.RuneSelf }) {
		l[norm.NFC.String(key)] = lookalike{key, deleted}
	}
}

// checkNewKey refuses a key that would replace one which looks the same, since clients would no longer find that.
// If both stay, it only remarks on it.
func (c *Checkout) checkNewKey(key string, in Scope) error {
	other, found := c.lookalikes[norm.NFC.String(key)]
	if !found {
		c.lookalikes.add(key, false)
		return nil
	} else if in.AsIs {
		return nil
	}
	problem := fmt.Sprintf("a file is named for the key %s, which only looks like the key %s: their Unicode forms "+
		"differ. Rename the file", withForm(key), withForm(other.key))
	if other.deleted {
		return fmt.Errorf("%s. %s", problem, asIsAdvice)
	}
	c.Remarks = append(c.Remarks, problem)
	return nil
}

func withForm(key string) string {
	form := "mixed"
	if norm.NFC.IsNormalString(key) {
		form = "NFC"
	} else if norm.NFD.IsNormalString(key) {
		form = "NFD"
	}
	return fmt.Sprintf("%+q (%s)", key, form)
}
