package mtls

import (
	"bytes"
	"encoding/pem"
)

// IsTruncatedPEM reports whether text ends within a block. Go's parsers ignore that block, and so would take a part of a
// certificate chain, or of a bundle of CAs, for the whole.
func IsTruncatedPEM(text []byte) bool {
	for {
		block, rest := pem.Decode(text)
		if block == nil {
			return bytes.Contains(rest, []byte("-----BEGIN"))
		}
		text = rest
	}
}
