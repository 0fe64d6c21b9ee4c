package changecmd

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/consul/api"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/integration/inprocess"
)

func TestEveryWriteKeepsTheLock(t *testing.T) {
	clitest.WithCluster(t, inprocess.Options{}, func(t *testing.T, c clitest.Cluster) {
		c.OutwaitSkew()
		keys, dir, file := c.GatewayKeys(), t.TempDir(), filepath.Join(t.TempDir(), "export")
		keys.Store("app/leader", "by undo")
		keys.Store("other", "by cp")
		then := clitest.TimeArgument()
		session := keys.Lock("app/leader", "held", api.SessionBehaviorDelete)
		for name, text := range map[string]string{
			filepath.Join(dir, "leader"): "by apply", file: `{"key":"app/leader","value":"by import"}`,
		} {
			if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		wantKept := func(value string) {
			t.Helper()
			if pair, _, err := keys.Get("app/leader", nil); pair == nil || string(pair.Value) != value || pair.Session != session {
				t.Fatalf("the write %q leaves %+v (%v), want the holder %s", value, pair, err, session)
			}
		}
		for _, program := range []string{"g1", "n1"} {
			for _, request := range [][]string{
				{"/kv/app/leader"}, {"/kv/app/leader?ttl=1h"}, {"/kv/app/leader", "If-Match: *"}, {"/v1/kv/app/leader"},
			} {
				value := "at " + program + " " + request[len(request)-1]
				if r := c.Client.Do(t.Context(), "PUT", c.Address(t, program), request[0], &value, request[1:]...); r.Status != 200 {
					t.Fatalf("PUT %s: %v", value, r)
				}
				wantKept(value)
			}
		}
		for _, args := range [][]string{
			{"put", "app/leader", "by put"},
			{"import", "-yes", "-replace", "-include-locked", file},
			{"apply", "-yes", "-include-locked", dir, "app/"},
			{"cp", "-yes", "-replace", "-include-locked", "other", "app/leader"},
			{"undo", "-yes", "-include-locked", "-to", then, "app/leader"},
		} {
			c.Expect(0, "", args...)
			wantKept("by " + args[0])
		}
	})
}
