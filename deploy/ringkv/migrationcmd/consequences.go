package migrationcmd

import (
	"fmt"
	"slices"

	"ringkv/deploy/ringkv/internal/output"
)

// A consequence is one kind of harm that a plan lists.
type consequence struct {
	what  string   // continues "the plan now"
	names []string // some of the keys that it affects
	count int      // the number of affected keys, including those not in names
}

// checkListed returns an error if the present plan has a consequence that the shown one lacked. Both have the same kinds,
// in the same order.
func checkListed(shown, present []consequence) error {
	for i, now := range present {
		was := shown[i]
		isNew := func(name string) bool { return len(was.names) == was.count && !slices.Contains(was.names, name) }
		if j := slices.IndexFunc(now.names, isNew); j >= 0 {
			return planChanged(now.what + ": " + output.Printable(now.names[j]))
		}
		if now.count > was.count {
			return planChanged(now.what)
		}
	}
	return nil
}

func planChanged(what string) error {
	return fmt.Errorf("the plan has changed while the question was open, and now %s. Run the command again to see it. "+
		"If clients keep changing the plan, review it with -dry-run, and then add -yes", what)
}
