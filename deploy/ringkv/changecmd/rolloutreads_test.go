package changecmd

import (
	"context"
	"encoding/json"
	"strings"
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/gateway/formats/changeset"
	"ringkv/gateway/formats/rollout"
	"ringkv/hashring/base/machine"
)

// On a machine that a rollout has reached, the commands that only show keys are clients like any other. What the others
// store, copy or back up must never be a planned value.
func TestCommandsOnAMachineOfARollout(t *testing.T) {
	clitest.WithCluster(t, clitest.RolloutCluster, func(t *testing.T, c clitest.Cluster) {
		c.Put("/kv/app/pool", "", []byte("stored"))
		version := clitest.Region{Cluster: c}.Records("app/")["app/pool"].Version
		plan, _ := json.Marshal(rollout.Plan{Service: "web", Machines: []string{"m1"}, Waves: []int{1},
			Change: changeset.Encode([]changeset.Change{{Key: "app/planned", Value: []byte("planned")},
				{Key: "app/pool", Version: version, Value: []byte("planned")}})})
		c.Send("POST", "/rollouts/app/", "", plan)
		var running rollout.Status
		if err := json.Unmarshal([]byte(c.Expect(0, "", "rollouts", "-json")), &running); err != nil {
			t.Fatal(err)
		}
		c.Put("/rollouts/app/?id="+running.ID, "", []byte(`{"reached":1}`))

		clitest.SetGateway(t, "http://"+c.Addr+"/as/m1")
		for _, line := range []string{"get app/pool", "get -json app/pool", "get -r app/", "ls app/", "ls -l app/"} {
			c.Expect(0, "planned", strings.Fields(line)...)
		}
		var watched strings.Builder
		watch, err := clitest.Start(t, []string{"watch", "app/pool"}, &watched)
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(machine.With(t.Context(), c.Machine()), time.Second)
		defer cancel()
		if err := watch(ctx); !strings.Contains(watched.String(), "planned") {
			t.Errorf("ringkv watch prints %q (%v)", &watched, err)
		}

		c.Expect(0, "", "cp", "-r", "-yes", "app/", "copy/")
		if keys := c.Expect(0, "copy/pool", "export"); strings.Contains(keys, "planned") {
			t.Errorf("after a copy, the export has\n%s", keys)
		}
	})
}
