package kvtest

import (
	"fmt"
	"math/rand/v2"
	"strings"
)

// RandomTransactions returns a table of n transactions, with up to five operations each on a few keys
// and trees that overlap. It is the same at each call.
func RandomTransactions(n int) string {
	verbs := []string{"set", "set", "set", "set", "cas", "delete", "delete-cas", "delete-tree", "get",
		"get-or-empty", "get-tree", "get-tree", "check-not-exists"}
	keys := []string{"a", "a/", "a/b", "a/c", "ab", "b"}
	random := rand.New(rand.NewPCG(1, 0))
	var table strings.Builder
	table.WriteString("== random transactions\n")
	for i := range n {
		ops := make([]string, 1+random.IntN(5))
		for j := range ops {
			ops[j] = fmt.Sprintf(`{"KV":{"Verb":%q,"Key":%q,"Value":%q}}`, verbs[random.IntN(len(verbs))],
				keys[random.IntN(len(keys))], []string{"", "MQ==", "Mg=="}[random.IntN(3)])
		}
		fmt.Fprintf(&table, "PUT /v1/txn < [%s]\n", strings.Join(ops, ","))
		if i%5 == 4 {
			table.WriteString("GET ?recurse\n")
		}
	}
	return table.String()
}
