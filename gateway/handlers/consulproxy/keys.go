package consulproxy

import (
	"fmt"
	"strings"

	"ringkv/gateway/core/ownership"
)

// Keys says which keys stay in Consul. Each entry is a prefix such as locks/, or a * and a suffix
// such as */.lock, which is how Terraform names its locks.
type Keys []string

// Has reports whether key stays in Consul.
func (k Keys) Has(key string) bool { return ownership.Patterns(k).Has(key) }

// Below returns the entries that select some of the keys with a prefix.
func (k Keys) Below(prefix string) []string { return ownership.Patterns(k).Below(prefix) }

// Check returns an error for the first invalid entry.
func (k Keys) Check() error {
	for _, entry := range k {
		if entry == "" || entry == "*" || strings.Contains(entry[1:], "*") {
			return fmt.Errorf("%q: want a prefix such as locks/, or a suffix such as */.lock",
				entry)
		}
	}
	return nil
}
