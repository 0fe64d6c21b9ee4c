package released

import (
	"encoding/json"
	"testing"
)

// rollout adds the routes and commands of a rollout, from its start to its abort.
func (c *cluster) rollout(t *testing.T) {
	t.Helper()
	const plan = `{"service":"web","machines":["m1","m2"],"waves":[1,1],` +
		`"change":{"keys":[{"key":"staged/a","value":"v"}]}}`
	send := func(name, request string) string {
		a, err := c.ask(t.Context(), "kvgateway", request)
		if err != nil {
			t.Fatal(err)
		}
		c.answer("kvgateway", name, a)
		return a.body
	}
	send("POST /rollouts/staged/?dry-run PLAN", "POST /rollouts/staged/?dry-run "+plan)
	var begun struct{ ID string }
	if err := json.Unmarshal([]byte(send("POST /rollouts/staged/ PLAN", "POST /rollouts/staged/ "+plan)), &begun); err != nil {
		t.Fatal(err)
	}
	send("PUT /rollouts/staged/?id=ID PROGRESS", "PUT /rollouts/staged/?id="+begun.ID+` {"reached":1}`)
	c.askAll(t, "kvgateway", []string{
		"GET /rollouts", "GET /as/m1/v1/kv/staged/a", "GET /as/m2/v1/kv/staged/a", "GET /as/m1/kv/staged/a",
		"POST /rollouts/staged/ nonsense", "DELETE /rollouts/nothing/", "GET /rollouts?machines",
		"DELETE /rollouts/staged/?abort=other", "GET /as/m1/list/staged/", "GET /as/m1/export?prefix=staged/",
		"GET /as/m1/watch/staged/?once",
	})
	for _, line := range []string{
		"rollouts", "rollouts -json", "rollouts -abort -json staged/", "rollouts -abort nothing/", "rollouts -ended -json",
	} {
		c.ringkv(t, t.TempDir(), line, line)
	}
	c.askAll(t, "kvgateway", []string{"GET /ended-rollouts"})
	send("POST /rollouts/staged/?dry-run PLAN again", "POST /rollouts/staged/?dry-run "+plan)
}
