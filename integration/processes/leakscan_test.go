//go:build integration && linux

package processes

import (
	"bytes"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// This file finds markers and the names of transaction records in a text, however they are encoded.

// maxDecodings is how many encodings are undone in a row, as for a cursor in base64 within a value in base64.
const maxDecodings = 2

var recordName = regexp.MustCompile(`txn/[0-9a-f]{16}-[0-9a-f]{16}`)

// secretsIn returns the markers and the names of transaction records that text has, sorted and each once.
func secretsIn(text []byte) (found []string) {
	eachDecoding(text, maxDecodings, func(decoded []byte) {
		for _, name := range recordName.FindAll(decoded, -1) {
			found = append(found, string(name))
		}
		if !bytes.Contains(decoded, []byte(markerPrefix)) {
			return
		}
		for _, marker := range markers {
			if bytes.Contains(decoded, []byte(marker)) {
				found = append(found, marker)
			}
		}
	})
	slices.Sort(found)
	return slices.Compact(found)
}

// hasText reports whether text has part, in any encoding.
func hasText(text []byte, part string) (found bool) {
	eachDecoding(text, maxDecodings, func(decoded []byte) { found = found || bytes.Contains(decoded, []byte(part)) })
	return found
}

// eachDecoding calls visit with text, and with all that its parts may be the encoding of.
func eachDecoding(text []byte, depth int, visit func([]byte)) {
	visit(text)
	if depth == 0 {
		return
	}
	if unescaped := unescape(text); len(unescaped) < len(text) {
		eachDecoding(unescaped, depth-1, visit)
	}
	const shortestEncoding = 12
	for word := range bytes.FieldsFuncSeq(text, isNotBase64) {
		if len(word) < shortestEncoding {
			continue
		}
		// An encoding may begin anywhere in a word. Both decoders return what precedes an error.
		standard := bytes.ReplaceAll(bytes.ReplaceAll(word, []byte("-"), []byte("+")), []byte("_"), []byte("/"))
		for offset := range 4 {
			decoded, _ := base64.RawStdEncoding.AppendDecode(nil, standard[offset:])
			eachDecoding(decoded, depth-1, visit)
		}
		for digits := range bytes.FieldsFuncSeq(word, isNotHex) {
			for offset := 0; offset < 2 && len(digits) >= shortestEncoding; offset++ {
				decoded, _ := hex.AppendDecode(nil, digits[offset:])
				eachDecoding(decoded, depth-1, visit)
			}
		}
	}
}

func isNotHex(r rune) bool {
	return (r < '0' || r > '9') && (r < 'a' || r > 'f') && (r < 'A' || r > 'F')
}

func isNotBase64(r rune) bool {
	return (r < '/' || r > '9') && (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && r != '+' && r != '-' && r != '_'
}

var escapedByte = regexp.MustCompile(`(%|\\u00|\\x)[0-9a-fA-F]{2}`)

// unescape undoes the escapes of URLs, JSON and Go's strings.
func unescape(text []byte) []byte {
	if !bytes.ContainsAny(text, `%\`) {
		return text
	}
	return escapedByte.ReplaceAllFunc(bytes.ReplaceAll(text, []byte(`\/`), []byte("/")), func(escape []byte) []byte {
		b, _ := strconv.ParseUint(string(escape[len(escape)-2:]), 16, 8)
		return []byte{byte(b)}
	})
}

// escapeAll writes each byte of text in a format such as "%%%02X".
func escapeAll(format, text string) string {
	var escaped strings.Builder
	for _, b := range []byte(text) {
		fmt.Fprintf(&escaped, format, b)
	}
	return escaped.String()
}

func TestSecretsAreFoundInEveryEncoding(t *testing.T) {
	t.Parallel()
	encodings := map[string]func([]byte) string{
		"plain":      func(b []byte) string { return string(b) },
		"percent":    func(b []byte) string { return escapeAll("%%%02X", string(b)) },
		"JSON":       func(b []byte) string { return escapeAll(`\u%04x`, string(b)) },
		"hex":        hex.EncodeToString,
		"base64":     base64.StdEncoding.EncodeToString,
		"URL base64": base64.RawURLEncoding.EncodeToString,
	}
	want := []string{markerKey, "txn/000cdd2617b9a1c3-84d0d36bb0bf24ec"}
	for outerName, outer := range encodings {
		for innerName, inner := range encodings {
			for shift := range 12 {
				text := strings.Repeat("\xff", shift%3) + want[0] + "\xff\xfe\xff" + want[1]
				text = strings.Repeat("a", shift%4) + outer([]byte(inner([]byte(text))))
				if got := secretsIn([]byte(`{"cursor":"1-` + text + `"}`)); !slices.Equal(got, want) {
					t.Errorf("%s within %s, shifted by %d: found %q, want %q", innerName, outerName, shift, got, want)
				}
			}
		}
	}
}
