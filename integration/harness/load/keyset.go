package load

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/hashicorp/consul/api"
)

// A KeySet maps keys to their values.
type KeySet map[string]string

// NumberedKeys returns n keys below a prefix, which all have one value.
func NumberedKeys(prefix string, n int, value string) KeySet {
	keys := KeySet{}
	for i := range n {
		keys[fmt.Sprint(prefix, i)] = value
	}
	return keys
}

// ListKeys is ?recurse. A 404 is an empty set, and no error.
func ListKeys(kv *api.KV, prefix string, options *api.QueryOptions) (KeySet, *api.QueryMeta, error) {
	pairs, meta, err := kv.List(prefix, options)
	keys := KeySet{}
	for _, pair := range pairs {
		keys[pair.Key] = string(pair.Value)
	}
	return keys, meta, err
}

// Differences returns nil if got has exactly these keys and values.
func (keys KeySet) Differences(got KeySet) error {
	var wrong []string
	all := KeySet{}
	maps.Copy(all, keys)
	maps.Copy(all, got)
	for _, key := range slices.Sorted(maps.Keys(all)) {
		if is, should := got.describe(key), keys.describe(key); is != should {
			wrong = append(wrong, fmt.Sprintf("%s is %s, want %s", key, is, should))
		}
	}
	if len(wrong) == 0 {
		return nil
	}
	return fmt.Errorf("%d keys differ: %s", len(wrong), strings.Join(wrong[:min(len(wrong), 5)], "; "))
}

func (keys KeySet) describe(key string) string {
	if value, found := keys[key]; found {
		return fmt.Sprintf("%q", value)
	}
	return "missing"
}
