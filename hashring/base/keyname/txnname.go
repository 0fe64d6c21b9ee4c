package keyname

import (
	"strings"
	"unicode/utf8"
)

// This file knows which names of keys Consul refuses in /v1/txn. Versions after 1.22.3 validate them there,
// whatever disable_kv_key_validation says, and one such name fails the whole request with 400. Earlier versions take
// all names, so callers wait for Consul's refusal before they give up on a name. Start reading at TxnMayRefuse.

// TxnMayRefuse reports whether some version of Consul refuses a transaction that has this key or prefix.
func TxnMayRefuse(name string) bool {
	return name == "" || name[0] == '/' || ValidateAsConsul(name) != nil
}

// IsTxnRefusal reports whether the body of an error response says that Consul has refused a name.
func IsTxnRefusal(body string) bool { return strings.HasPrefix(body, "Invalid key in transaction") }

// TxnAcceptedPrefix returns the longest prefix of a name that every version of Consul takes, or "" if there is none.
func TxnAcceptedPrefix(name string) string {
	for name != "" && TxnMayRefuse(name) {
		_, size := utf8.DecodeLastRuneInString(name)
		name = name[:len(name)-size]
	}
	return name
}
