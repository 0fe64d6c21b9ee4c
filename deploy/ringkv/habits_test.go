package main

import (
	"encoding/json"
	"io"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/gateway/program/settings"
	"ringkv/integration/inprocess"
)

func TestAdviceNamesOnlyFlagsOfItsCommand(t *testing.T) {
	named := regexp.MustCompile(` -([A-Za-z][a-z-]*)`)
	for _, h := range habits {
		for name := range strings.FieldsSeq(h.commands) {
			c := commands[slices.IndexFunc(commands, func(c cli.Command) bool { return c.Name == name })]
			flags, _ := c.NewFlags(cli.Program{AdviceOnFlag: adviceOnFlag})
			for other := range strings.FieldsSeq(h.flags) {
				_, err := c.Parse(flags, settings.FlagValues{}, []string{"-" + other})
				if err == nil || !strings.HasSuffix(err.Error(), h.advice) {
					t.Errorf("%s -%s: %v, want %q", name, other, err, h.advice)
				}
			}
			for _, found := range named.FindAllStringSubmatch(h.advice, -1) {
				if flags.Lookup(found[1]) == nil {
					t.Errorf("%s has no -%s, but advises: %s", name, found[1], h.advice)
				}
			}
		}
	}
}

func TestHabitsOfOtherTools(t *testing.T) {
	o := inprocess.Options{Nodes: 1, Replicas: 1, GatewayArgs: []string{"RINGKV_FROM_CONSUL=m/"}}
	clitest.WithCluster(t, o, func(t *testing.T, c clitest.Cluster) {
		c.OutwaitSkew()
		s := c.Shell()
		s.Put("app", "namesake")
		s.Put("app/db", "port(1)\nhost db1\n")

		s.Run(1, "leave out the backslash", `ringkv grep 'db1\|db2' app/`)
		s.Run(1, `write \\b`, `ringkv grep -E '\<db1\>' app/`)
		s.Run(1, "add -F", `ringkv grep 'port(1)' app/`)
		s.Run(0, "(?m)^app/db:2:host db1$", `ringkv grep -rnE 'db1|db2' app/`)
		s.Run(2, "no -w: write", "ringkv grep -rnw db1 app/")
		s.Run(2, "", "ringkv grep -exit-if-no 0 db1 none/")
		c.ExpectExactly(2, "", "use -r", "ls", "-recurse")
		c.ExpectExactly(2, "", "use ringkv rm", "del", "apple")
		s.Run(2, "no -f: use -replace", "ringkv cp -rf app new")
		s.Run(0, "not a backup.*ringkv backup", "ringkv cp -q -r -yes app/ s3://bucket/app/")
		s.Run(1, "ringkv mv -r app/NAME/ NAME/", "ringkv mv -r app/ /")
		s.Run(2, "ringkv mv -r app/NAME/ NAME/", "ringkv mv -r app/ ''")
		s.Run(1, "as DEST: db", "ringkv mv app/db /")
		s.Run(1, "ringkv put app/main.go @main.go", "ringkv cp main.go app/")
		s.Run(1, "ringkv apply testdata app/", "ringkv cp -r testdata app")
		s.Run(0, "the key app isn't in the folder app/", "ringkv mv -r -yes app new")

		s.Run(1, "Add -yes", "ringkv rm -rf new/")
		s.Run(1, "is a folder", "ringkv rm -f new")
		s.Run(1, "leading slash", "ringkv rm -f /new/db")
		s.Run(0, "", "ringkv rm -rf -yes none/")
		s.Run(1, "in Consul", "ringkv rm -rf -yes m/")
		time.Sleep(2 * time.Second)
		deleted := s.Run(0, "", "ringkv rm new/db")
		s.Run(0, `^port\(1\)\nhost db1\n$`, "ringkv get -q -at 1s new/db")
		s.Run(0, `"key":"new/db"`, "ringkv get -r -json -at 1s new")
		s.Run(10, "no key new/d at", "ringkv get -exit-if-no 10 -at 1s new/d")
		s.Run(1, "in Consul", "ringkv get -exit-if-no 10 -at 1s m/a")
		undoBy(c, deleted)
		s.Run(0, "db1", "ringkv get new/db")

		var claimed, listed, logged struct{ Version, Time string }
		decode := func(into any, args ...string) {
			if err := json.Unmarshal([]byte(c.Expect(0, "", args...)), into); err != nil {
				t.Fatal(err)
			}
		}
		decode(&claimed, "put", "-json", "-if-absent", "-ttl", "1h", "owner", "me")
		decode(&listed, "ls", "-l", "-json", "owner")
		decode(&logged, "log", "-json", "owner")
		if listed != logged || claimed.Version != listed.Version {
			t.Errorf("put says %v, ls %v, and log %v", claimed, listed, logged)
		}
		s.Run(0, `"value":"me","expires"`, "ringkv get -json owner")
		s.Run(0, `"size":2}`, "ringkv put -json -if-absent m/a me")
		s.Run(0, "^me$", "ringkv get m/a")
		s.Run(0, "^$", "ringkv rm -q m/a")

		// No path can name this key in Consul.
		s.SendToGateway("PUT", "/v1/txn", `[{"KV":{"Verb":"set","Key":"m//odd","Value":"b2RkIHZhbHVl"}}]`)
		s.Run(0, "odd value", "ringkv get m//odd")
		s.Run(0, "deleted", "ringkv rm m//odd")
		s.Run(1, "no key", "ringkv rm m//odd")
		s.Run(1, "no key", "ringkv get m//odd")
	})
}

func TestTheOtherFlag(t *testing.T) {
	for args, want := range map[string]string{
		"undo -since 1h app/": "use -to", "diff -to 1h app/": "use -since", "log -to 1h": "use -since",
		"du -to 1h": "not defined: -to",
	} {
		if _, err := clitest.Start(t, strings.Fields(args), io.Discard); err == nil ||
			!strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %s", args, err, want)
		}
	}
}
