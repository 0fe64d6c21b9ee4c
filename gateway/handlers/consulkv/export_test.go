package consulkv

import "strings"

// These fixtures are for tests that need package stream, which imports this one.
var (
	NewTestRouter  = newRouterOn
	NewTestWatcher = newWatcher
	NewPipeClient  = newPipeClient
)

// CountKeys sends a list, and returns its number of keys and its index.
func (c *pipeClient) CountKeys(path string) (keys int, index string) {
	a := c.do("GET", path, "")
	if a.status != 200 && a.status != 404 {
		c.t.Errorf("GET %s = %d %s", path, a.status, a.body)
	}
	return strings.Count(a.body, `"Key"`), a.index
}
