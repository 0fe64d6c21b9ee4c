package main

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/hashring/base/machine"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// A sample has the arguments with which the tests of all commands run one of them. Beforehand, the folder app/ has just
// the keys a and b, with the value secret, and BEFORE is a time at which it was empty. GATEWAY is the gateway's address.
type sample struct {
	succeeds string
	no       []string // each gets the answer no
	first    string   // a command that prepares for succeeds
	// proof is a command that fails until succeeds has run, or with ! one that fails afterwards. Only commands that
	// write have one.
	proof    string
	undoable bool
	newName  []string // creates the key NAME, as the user has typed it
}

const secret = "tr0ub4dor"

var samples = map[string]sample{
	"get":   {succeeds: "app/a", no: []string{"none", "-json none", "-r none/", "-at BEFORE app/a"}},
	"ls":    {succeeds: "-l app", no: []string{"none/", "-l none/"}},
	"grep":  {succeeds: "tr0 app/", no: []string{"none app/"}},
	"watch": {succeeds: "app/none"},
	"du":    {succeeds: "app/", no: []string{"none/"}},
	"put": {succeeds: "app/c " + secret, proof: "get app/c", newName: []string{"--", "NAME", "v"},
		no: []string{"-if-absent app/a v", "-json -if-absent app/a v",
			"-if-version 0000000000000001-0000000000000001 app/a v"}},
	"edit": {succeeds: "app/a", proof: "grep edited app/", undoable: true, no: []string{"none"}},
	"cp": {succeeds: "app/a app/c", proof: "get app/c", undoable: true, no: []string{"none x", "-r -yes none/ x/"},
		newName: []string{"--", "source", "NAME"}},
	"mv": {succeeds: "app/a app/c", proof: "get app/c", undoable: true, no: []string{"none x", "-r -yes none x"},
		newName: []string{"--", "source", "NAME"}},
	"rm": {succeeds: "-r -yes -key-by-key app/", proof: "! ls app/", undoable: true,
		no: []string{"none", "-r -yes none/"}},
	"apply": {succeeds: "-yes files app/", proof: "get app/c", undoable: true,
		no: []string{"-dry-run files app/"}},
	"log":      {succeeds: "-since BEFORE app/", no: []string{"none"}},
	"diff":     {succeeds: "-since BEFORE app/", no: []string{"-since BEFORE none"}},
	"undo":     {succeeds: "-yes -to BEFORE app/", proof: "! ls app/", no: []string{"-yes -to BEFORE none"}},
	"erase":    {first: "put leaked rotated", succeeds: "-yes leaked", proof: "! get -at BEFORE leaked"},
	"status":   {},
	"rollouts": {},
	"top":      {},
	"where":    {succeeds: "app/a"},
	"readers":  {succeeds: "app/a", no: []string{"none"}},
	"backup":   {succeeds: "backups", proof: "restore -check backups"},
	"restore": {first: "backup earlier; put app/b other; backup backups; rm app/a", succeeds: "backups", proof: "get app/a",
		no: []string{"-only app/b earlier"}},
	"export": {succeeds: "app/", no: []string{"none/"}},
	"import": {succeeds: "keys.jsonl", proof: "get app/c", no: []string{"other.jsonl"}},
	"adopt":  {first: "release -yes m/", succeeds: "-yes m/", proof: "export m/"},
	"finish": {first: "release -yes m/; adopt -yes m/", succeeds: "-yes m/",
		proof: "finish m/"}, // without -yes, it fails if there is something to delete
	"release": {first: "adopt -yes m/", succeeds: "-yes m/", proof: "! export m/"},
	"mirror": {first: "rm -rf -yes copy/; put copy/own v", succeeds: "-from GATEWAY -replace -yes app/ copy/",
		proof: "get copy/a"},
	"promote": {first: "mirror -from GATEWAY -replace -yes app/ standby/", succeeds: "standby/",
		proof: "! mirror -from GATEWAY -once app/ standby/"},
	"folders":    {},
	"completion": {succeeds: "bash"},
	"version":    {},
}

// A sampleRun is one command on a cluster that is prepared for its sample.
type sampleRun struct {
	clitest.Cluster
	sample
	command cli.Command
	before  string
}

// forAllCommands calls check for each command that uses a gateway, and fails for one that has no sample.
func forAllCommands(t *testing.T, check func(t *testing.T, r sampleRun)) {
	t.Chdir(t.TempDir())
	t.Setenv("VISUAL", "echo edited >")
	if err := os.Mkdir("files", 0o700); err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{"files/c": secret,
		"other.jsonl": `{"key":"app/a","value":"other"}`,
		"keys.jsonl":  `{"key":"app/c","value":"` + secret + `"}`} {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	o := inprocess.Options{Nodes: 1, Replicas: 1, GatewayArgs: []string{"RINGKV_FROM_CONSUL=m/"}}
	clitest.WithCluster(t, o, func(t *testing.T, c clitest.Cluster) {
		c.OutwaitSkew()
		c.Expect(0, "", "put", "leaked", secret)
		c.Expect(0, "", "put", "m/a", secret)
		c.Expect(0, "", "adopt", "-yes", "m/")
		c.OutwaitSkew()
		before := time.Now().Add(-time.Second).Format(time.RFC3339)
		for _, command := range commands {
			s, known := samples[command.Name]
			if !known || command.Writes != (s.proof != "") || (command.NoMeans != "") != (s.no != nil) {
				t.Errorf("%s needs a sample that agrees with its fields writes and noMeans", command.Name)
			} else if !command.Offline {
				for _, line := range []*string{&s.first, &s.succeeds, &s.proof} {
					*line = strings.NewReplacer("GATEWAY", c.Addr, "BEFORE", before).Replace(*line)
				}
				c.Expect(0, "", "rm", "-rf", "-yes", "app/")
				c.Put("/kv/app/a", "", []byte(secret))
				c.Put("/kv/app/b", "", []byte(secret))
				for line := range strings.FieldsFuncSeq(s.first, func(r rune) bool { return r == ';' }) {
					c.Expect(0, "", strings.Fields(line)...)
				}
				check(t, sampleRun{c, s, command, before})
			}
		}
	})
}

// run runs the command, and returns its exit status and its standard error.
func (r sampleRun) run(out io.Writer, args string) (int, string) {
	ctx := machine.With(r.T.Context(), r.Machine())
	if r.command.Name == "watch" {
		var cancel func()
		ctx, cancel = context.WithTimeout(ctx, time.Second)
		defer cancel()
	}
	words := strings.Fields(r.command.Name + " " + strings.ReplaceAll(args, "BEFORE", r.before))
	p := clitest.ProgramOf(r.T)
	return clitest.ExitStatus(ctx, p, words, out, p.Console.Err), r.Hints()
}

func (r sampleRun) isDone() bool {
	line, negated := strings.CutPrefix(r.proof, "!")
	status, _, _ := r.Ringkv(strings.Fields(line)...)
	return (status == 0) != negated
}

var undoCommandLine = regexp.MustCompile(`ringkv (undo -change .*)\n`)

// undoBy runs the undo command in a text.
func undoBy(c clitest.Cluster, text string) {
	c.T.Helper()
	found := undoCommandLine.FindStringSubmatch(text)
	if found == nil {
		c.T.Fatalf("there is no undo command in %q", text)
	}
	c.Expect(0, "", append(strings.Fields(found[1]), "-yes")...)
}

func TestAllCommandsTellNoFromNoAnswer(t *testing.T) {
	clitest.Serial(t)
	var broken []string
	forAllCommands(t, func(t *testing.T, r sampleRun) {
		for _, status := range []int{http.StatusForbidden, http.StatusNotFound}[len(broken):] {
			broken = append(broken, r.Listen(9000+status, http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
				if req.Method != http.MethodHead { // the health check passes
					w.WriteHeader(status)
				}
			})))
		}
		for _, args := range r.no {
			for flags, want := range map[string]int{"": 1, "-exit-if-no 10 ": 10, "-q -exit-if-no 0 ": 0} {
				if got, errs := r.run(io.Discard, flags+args); got != want || (want == 0 && errs != "") {
					t.Errorf("%s %s: status %d, want %d: %s", r.command.Name, flags+args, got, want, errs)
				}
			}
			down := strings.Replace(broken[0], ":9403", ":9", 1)
			for _, gateway := range append([]string{down}, broken...) {
				if got, errs := r.run(io.Discard, "-q -exit-if-no 0 -gateway "+gateway+" "+args); got == 0 || errs == "" {
					t.Errorf("%s %s takes the failure of %s for no: status %d: %s",
						r.command.Name, args, gateway, got, errs)
				}
			}
		}
	})
}

func TestAllCommandsCanBeQuiet(t *testing.T) {
	clitest.Serial(t)
	forAllCommands(t, func(t *testing.T, r sampleRun) {
		var out strings.Builder
		if flags, _ := r.command.NewFlags(cli.Program{}); flags.Lookup("dry-run") != nil {
			_, errs := r.run(&out, "-q -dry-run "+r.succeeds)
			if out.Len() == 0 || strings.Contains(out.String()+errs, secret) {
				t.Errorf("%s -q -dry-run prints no plan, or a value: %s%s", r.command.Name, &out, errs)
			}
			if r.isDone() {
				t.Errorf("%s -dry-run has changed something", r.command.Name)
			}
			out.Reset()
		}
		status, errs := r.run(&out, "-q "+r.succeeds)
		warnsOfCopies := r.command.Name == "adopt" || r.command.Name == "erase" // such as those that Consul keeps
		if status != 0 || (errs != "" && !warnsOfCopies) || strings.Contains(errs, "through the gateway") {
			t.Errorf("%s -q: status %d: %s", r.command.Name, status, errs)
		}
		rest := undoCommandLine.ReplaceAllString(out.String(), "")
		hasResult := !r.command.Writes && !slices.Contains([]string{"grep", "readers", "rollouts"}, r.command.Name)
		if (rest != "") != hasResult || (r.command.Writes && !r.isDone()) {
			t.Errorf("%s -q hasn't done its job, or prints %q", r.command.Name, rest)
		}
		if r.undoable {
			if undoBy(r.Cluster, out.String()); r.isDone() {
				t.Errorf("the undo of %s -q has no effect", r.command.Name)
			}
		}
	})
}

type closedPipe struct{}

func (closedPipe) Write([]byte) (int, error) { return 0, syscall.EPIPE }

func TestAllChangesOutliveAClosedPipe(t *testing.T) {
	clitest.Serial(t)
	tier.CI(t)
	forAllCommands(t, func(t *testing.T, r sampleRun) {
		if !r.command.Writes {
			status, _ := r.run(closedPipe{}, r.succeeds)
			if status == 0 && !slices.Contains([]string{"grep", "watch", "readers", "rollouts"}, r.command.Name) {
				t.Errorf("%s passes an incomplete result for a whole one", r.command.Name)
			}
			return
		}
		for _, flags := range []string{"-json ", "", "-q ", "-q -json "} {
			wasDone := r.isDone()
			status, errs := r.run(closedPipe{}, flags+r.succeeds)
			if wasDone || status != 0 || !r.isDone() || !strings.Contains(errs, "has finished its job") {
				t.Errorf("%s %s: done before: %v, status %d: %s", r.command.Name, flags, wasDone, status, errs)
			}
			if !r.undoable {
				break
			}
			undoBy(r.Cluster, errs)
		}
	})
}

func TestNoCommandNeedsAFileForASmallResult(t *testing.T) {
	clitest.Serial(t)
	tier.CI(t)
	missing := filepath.Join(t.TempDir(), "missing")
	forAllCommands(t, func(t *testing.T, r sampleRun) {
		t.Setenv("TMPDIR", missing)
		status, errs := r.run(io.Discard, r.succeeds)
		if needsFile := r.command.Name == "edit"; (status != 0) != needsFile || strings.Contains(errs, "TMPDIR") != needsFile {
			t.Errorf("%s: status %d: %s", r.command.Name, status, errs)
		}
	})
}

func TestEachCommandWithAResultHasJSON(t *testing.T) {
	withoutResult := []string{"completion"}
	for _, c := range commands {
		if flags, _ := c.NewFlags(cli.Program{}); (flags.Lookup("json") == nil) != slices.Contains(withoutResult, c.Name) {
			t.Errorf("ringkv %s needs -json if it has a result, and only then", c.Name)
		}
	}
	var printed struct{ Version string }
	_, out, _ := clitest.Run(t, "version", "-json")
	if err := json.Unmarshal([]byte(out), &printed); err != nil || printed.Version == "" {
		t.Errorf("version -json prints %q, want an object with the version", out)
	}
}
