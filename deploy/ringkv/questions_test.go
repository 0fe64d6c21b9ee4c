//go:build unix

package main

import (
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/consul/api"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/integration/inprocess"
)

// This file tests the rule for questions: each lists every consequence, and a yes does no more than what was listed.

// A safeguard is how a command keeps a yes within what it has listed.
type safeguard int

const (
	neverAsks      safeguard = iota // the arguments state all that it does
	asksAboutInput                  // it only asks whether a name or a value is meant, and does the same without a terminal
	conditional                     // each write requires the version that was shown: TestAYesChangesOnlyTheListedKeys
	rechecks                        // it plans again after the answer: TestAYesToAMigrationDoesNoMoreThanListed
	hasOwnTest                      // see the test that the row names
)

// questions has each command that changes something. line is for a conditional one, and changes the key $F/from/k.
// kvnode remove doesn't ask either: its -yes is a second run, which checks for losses again.
var questions = map[string]struct {
	safeguard
	line string
}{
	"rm":       {conditional, "rm -r $F/from/"},
	"mv":       {conditional, "mv -r $F/from/ $F/to/"},
	"cp":       {conditional, "cp -r -replace $F/other/ $F/from/"},
	"apply":    {conditional, "apply $DIR $F/from/"}, // with -rollout, the same transaction follows the waves
	"undo":     {conditional, "undo -to $THEN $F/from/"},
	"adopt":    {safeguard: rechecks},
	"release":  {safeguard: rechecks},
	"finish":   {safeguard: rechecks},
	"erase":    {safeguard: hasOwnTest}, // TestAYesErasesNoValueThatWasToStay
	"mirror":   {safeguard: hasOwnTest}, // TestAYesToAMirrorReplacesOnlyTheListedKeys
	"put":      {safeguard: asksAboutInput},
	"edit":     {safeguard: asksAboutInput},
	"import":   {safeguard: asksAboutInput},
	"restore":  {safeguard: hasOwnTest}, // TestAYesToARestoreOverwritesOnlyTheListedValues
	"backup":   {safeguard: neverAsks},
	"export":   {safeguard: neverAsks},
	"promote":  {safeguard: neverAsks},
	"rollouts": {safeguard: neverAsks},
}

func TestEachCommandThatAsksHasASafeguard(t *testing.T) {
	for _, c := range commands {
		flags, _ := c.NewFlags(cli.Program{})
		row, isListed := questions[c.Name]
		hasYes := flags.Lookup("yes") != nil
		if (c.Writes || hasYes) && !isListed {
			t.Errorf("ringkv %s is missing from the table of questions", c.Name)
		}
		if hasYes && row.safeguard == neverAsks {
			t.Errorf("ringkv %s has -yes, so it needs a safeguard in the table of questions", c.Name)
		}
	}
}

func TestAYesChangesOnlyTheListedKeys(t *testing.T) {
	clitest.WithCluster(t, clitest.OneNode, func(t *testing.T, c clitest.Cluster) {
		c.OutwaitSkew()
		s, dir := c.Shell(), t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "k"), []byte("new"), 0o600); err != nil {
			t.Fatal(err)
		}
		lock := func(key string) { s.GatewayKeys().Lock(key, "v", api.SessionBehaviorRelease) }
		write := func(key string) { s.Put(key, "theirs") }
		for name, row := range questions {
			if row.safeguard != conditional {
				continue
			}
			prepare := func(folder string) (line string) {
				s.Put(folder+"/from/k", "old")
				then := strings.Trim(c.Send(http.MethodGet, "/kv/"+folder+"/from/k", "", nil).Get("ETag"), `"`)
				s.Put(folder+"/from/k", "v")
				s.Put(folder+"/other/k", "new")
				return "ringkv " + strings.NewReplacer("$F", folder, "$DIR", dir, "$THEN", then).Replace(row.line)
			}
			for _, meanwhile := range []struct {
				name, key string
				do        func(key string)
				status    int
			}{{"write", "k", write, 1}, {"lock", "k", lock, 1}, {"create", "late", write, 0}} {
				for _, flag := range []string{"", " -key-by-key"} {
					folder := name + "/" + meanwhile.name + strings.TrimSpace(flag)
					key, want := folder+"/from/"+meanwhile.key, "no question"
					clitest.AnswerWith(t, func(string) error {
						meanwhile.do(key)
						want = s.Keys(key)
						return nil
					})
					s.Run(meanwhile.status, "", prepare(folder)+flag)
					s.ExpectKeys(key, want)
				}
			}

			line := prepare(name + "/held")
			lock(name + "/held/from/k")
			clitest.AnswerWith(t, func(string) error { return clitest.ErrNo })
			s.Run(1, "(ends the lock of|this changes) "+name+"/held/from/k, (?s:.*)the answer was no", line+" -q -include-locked")
		}
		s.Put("semaphore/.lock", "{}")
		s.Run(1, "this changes semaphore/.lock, on which", "ringkv rm -r -include-locked semaphore/")
	})
}

func TestAYesToAMigrationDoesNoMoreThanListed(t *testing.T) {
	list := func(member string, keys ...string) string {
		return `"` + member + `":["` + strings.Join(keys, `","`) + `"],"` + member + `_count":` + strconv.Itoa(len(keys))
	}
	type row struct {
		args       string
		shown, now string // members of the plans before and after the question
		isMore     bool
	}
	rows := []row{
		{"finish", `"deletes":2`, `"deletes":3`, true}, // another folder was adopted
		{"finish", `"deletes":2`, `"deletes":2,` + list("outdated", "app/a"), false},
		// A client of ringkv has acquired app/b with another value. The gateway spares what Consul gets after the plan.
		{"finish -include-written", `"deletes":1,` + list("ended_locks", "app/a"), list("ended_locks", "app/a", "app/b"), false},
		{"adopt", `"keys":2,"copies":2`, `"keys":9,"copies":9,"deletes":1`, false},
		{"release", `"keys":2,"copies":2`, `"keys":9,"copies":9,"deletes":1`, false},
		{"adopt -no-copy", `"left_in_consul":1`, `"left_in_consul":2`, true},
		{"adopt", `"keys":1`, `"keys":1,"unprotected":"loopback"`, true},
		// Only the first keys of a long list have names.
		{"release -replace", `"written_in_consul":["app/a"],"written_in_consul_count":200`,
			`"written_in_consul":["app/b"],"written_in_consul_count":200`, false},
		{"release -replace", `"written_in_consul":["app/a"],"written_in_consul_count":200`,
			`"written_in_consul":["app/a"],"written_in_consul_count":201`, true},
	}
	for args, members := range map[string][]string{
		"finish -include-written -include-locked -include-replicated": {"held_locks", "written_in_consul", "consul_replicate"},
		"adopt -replace -split -include-locked":                       {"replaced_in_ringkv", "unseen_holders", "separated_locks", "consul_replicate"},
		"adopt -no-copy -include-locked":                              {"held_locks", "revived_locks"},
		"release -replace -split":                                     {"written_in_consul", "ended_locks", "replaced_in_consul", "separated_locks"},
	} {
		for _, member := range members {
			shown := `"deletes":1,` + list(member, "app/a")
			rows = append(rows, row{args, shown, shown, false}, row{args, shown, `"deletes":1,` + list(member, "app/b"), true})
		}
	}
	said, tested := clitest.Hints(t), map[string]bool{}
	for _, tt := range rows {
		tested[strings.Fields(tt.args)[0]] = true
		requests := clitest.ScriptedFolders(t, "200 {"+tt.shown+"}", "200 {"+tt.now+"}", "200 {}")
		beforeQuestion := ""
		clitest.AnswerWith(t, func(string) error {
			beforeQuestion = said()
			return nil
		})
		status, _, errs := clitest.Run(t, strings.Fields(tt.args+" -q app/")...)
		if strings.Contains(tt.shown, "app/a") && !strings.Contains(beforeQuestion, "app/a") {
			t.Errorf("%s doesn't list %s before it asks:\n%s", tt.args, tt.shown, beforeQuestion)
		}
		got := requests()
		isDone := !strings.Contains(got[len(got)-1], "plan=")
		if isDone == tt.isMore || (status == 1) != tt.isMore || strings.Contains(errs, "the plan has changed") != tt.isMore {
			t.Errorf("%s: after %s and then %s, it sends %q, and ends with %d: %s", tt.args, tt.shown, tt.now, got, status, errs)
		}
		if tt.isMore && !strings.Contains(errs, "add -yes") {
			t.Errorf("%s names no way past clients that keep changing the plan: %s", tt.args, errs)
		}
		said()
	}
	for name, row := range questions {
		if row.safeguard == rechecks && !tested[name] {
			t.Errorf("no row tests ringkv %s", name)
		}
	}
}

func TestNoYesAcceptsAHarmOfAMove(t *testing.T) {
	clitest.Hints(t)
	clitest.AnswerWith(t, func(string) error { return nil })
	for _, tt := range []struct{ command, plan, flag string }{
		{"adopt", `200 {"keys":1,"unseen_holders":["app/lock"]}`, "-include-locked"},
		{"release", `200 {"keys":1,"written_in_consul":["app/a"],"written_in_consul_count":1}`, "-replace"},
		{"release", `200 {"keys":1,"ended_locks":["app/lock"],"ended_locks_count":1}`, "-replace"},
	} {
		for _, yes := range []string{"-yes", "-yes=false", "-dry-run"} {
			requests := clitest.ScriptedFolders(t, tt.plan)
			status, _, errs := clitest.Run(t, tt.command, yes, "app/")
			if got := requests(); status != 1 || len(got) != 1 || !strings.Contains(errs, "add "+tt.flag) {
				t.Errorf("%s %s sends %q, and ends with %d: %s", tt.command, yes, got, status, errs)
			}
		}
		clitest.ScriptedFolders(t, tt.plan, "200 {}")
		if status, _, errs := clitest.Run(t, tt.command, "-yes", tt.flag, "app/"); status != 0 {
			t.Errorf("%s %s ends with %d: %s", tt.command, tt.flag, status, errs)
		}
	}
}

func TestNoYesLetsAMirrorEndALock(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		r.Source.Store(inprocess.Keys{"app/a": "1"})
		r.Target.GatewayKeys().Lock("app/leader", "held", api.SessionBehaviorRelease)
		r.Mirror(1, "add -include-locked", "-yes", "-replace", "app/")
		r.Target.ExpectKeys("app/", inprocess.Keys{"app/leader": "held"})
		r.Mirror(0, "", "-yes", "-replace", "-include-locked", "app/")
		r.Target.ExpectKeys("app/", inprocess.Keys{"app/a": "1"})
	})
}

func TestTheQuestionOfFinishCountsHeldLocks(t *testing.T) {
	clitest.Hints(t)
	clitest.ScriptedFolders(t, `200 {"deletes":3,"held_locks":["app/lock"],"held_locks_count":1}`)
	asked := ""
	clitest.AnswerWith(t, func(question string) error {
		asked = question
		return clitest.ErrNo
	})
	clitest.Run(t, "finish", "-include-locked", "app/")
	if !strings.HasPrefix(asked, "Delete 3 keys in Consul, and free 1 held lock there?") {
		t.Errorf("the question is %q", asked)
	}
}

func TestAYesErasesNoValueThatWasToStay(t *testing.T) {
	clitest.WithCluster(t, clitest.OneNode, func(t *testing.T, c clitest.Cluster) {
		c.OutwaitSkew()
		keys := c.GatewayKeys()
		keys.Store("app/k", "leaked")
		keys.Store("app/k", "rotated")
		clitest.AnswerWith(t, func(string) error {
			keys.Store("app/k", "mistake")
			return nil
		})
		c.Expect(1, "nothing was erased: app/k has changed", "erase", "app/k")
		c.Expect(0, "rotated", "log", "app/k")
		clitest.AnswerWith(t, func(string) error { return nil })
		c.Expect(0, "", "erase", "app/k")
	})
}

func TestAYesToAMirrorReplacesOnlyTheListedKeys(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		r.Source.Store(inprocess.Keys{"app/listed": "1", "app/equal": "1"})
		r.Mirror(0, "up to date", "-once", "app/")
		r.Target.Expect(0, "is promoted", "promote", "app/")
		r.Target.GatewayKeys().Lock("app/listed", "held", api.SessionBehaviorRelease)
		r.Source.Store(inprocess.NumberedKeys("app/new/", 1100, "1")) // they take two steps

		// A listed key changes, so the command asks again.
		asked := 0
		clitest.AnswerWith(t, func(string) error {
			asked++
			if asked > 1 {
				return clitest.ErrNo
			}
			said := r.Target.Hints()
			for _, want := range []string{"this changes app/listed", "creates 1100 keys", "is promoted"} {
				if !strings.Contains(said, want) {
					t.Errorf("the question lacks %q:\n%s", want, said)
				}
			}
			r.Target.GatewayKeys().Store("app/listed", "theirs")
			return nil
		})
		r.Mirror(1, "nothing was changed", "-q", "-replace", "app/")
		r.Target.ExpectKeys("app/", inprocess.Keys{"app/listed": "theirs", "app/equal": "1"})

		// The source loses another key, and the second step fails, so that the mirror reads the source anew.
		asked = 0
		clitest.AnswerWith(t, func(string) error {
			asked++
			if asked > 1 {
				return clitest.ErrNo
			}
			r.Source.Store(inprocess.Keys{"app/equal": ""})
			return nil
		})
		var steps atomic.Int64
		r.Target.SetInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			if strings.HasPrefix(req.URL.Path, "/mirrors/") && steps.Add(1) == 2 {
				panic(http.ErrAbortHandler)
			}
			gateway.ServeHTTP(w, req)
		})
		r.Mirror(1, "these keys stay", "-replace", "app/")
		r.Target.GatewayKeys().Expect("app/equal", "1")
	})
}
