//go:build integration && linux

package processes

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"ringkv/deploy/subprocess"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

// The tutorial works when its blocks are pasted into one Bash, prints what the page says, and leaves nothing
// behind. Its commands exit with status 0, except as wantedFailures says. To follow it with installed programs, name
// their directory:
//
//	TEST_PROGRAMS=/usr/bin go test -count=1 -tags integration,nomsgpack -run Tutorial ./integration/processes
func TestTheTutorialIsRight(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	tier.Need(t, tier.Installed("bash", "bash"), tier.Installed("curl", "curl"))
	consul, err := subprocess.FindConsul()
	if err != nil {
		t.Fatal(err)
	}
	page, consulAddr := withFreePorts(t, string(read(t, "../../deploy/docs/tutorial.md")))
	dir := t.TempDir()
	bash := startBash(t, dir, "CONSUL_HTTP_ADDR="+consulAddr, "CHECKPOINT_DISABLE=1", "NO_COLOR=1",
		"PATH="+program("")+":"+filepath.Dir(consul)+":"+os.Getenv("PATH"))
	bash.follow(t, page)
	if left, _ := bash.paste(t, "jobs -pr; ls -A\n"); left != "" {
		t.Errorf("the tutorial leaves these processes and files behind:\n%s", left)
	}
}

// The guide for application teams works in CI jobs, which have no terminal. Only the deployment has a token that may write,
// and only to the team's folder. Each environment keeps its own settings.
func TestTheGuideForTeamsIsRight(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	tier.Need(t, tier.Installed("bash", "bash"))
	c := newGuarded(t, "none", Options{Nodes: 3})
	reader := c.Consul.Grant(`key_prefix "shop/" { policy = "read" }`).SecretID
	writer := c.Consul.Grant(`key_prefix "shop/" { policy = "write" }`).SecretID
	gateway, dir := c.Address(t, "g1"), t.TempDir()
	runJob := func(token, commands string) string {
		t.Helper()
		job := exec.CommandContext(t.Context(), "bash", "--norc", "-e", "-o", "pipefail", "-c", commands)
		job.Dir = dir
		job.Env = append(os.Environ(), "RINGKV_GATEWAY="+gateway, "CONSUL_HTTP_TOKEN="+token, "CI=true",
			"PATH="+program("")+":"+os.Getenv("PATH"))
		out, err := job.CombinedOutput()
		if err != nil {
			t.Fatalf("%sfails with %v. It prints:\n%s", commands, err, out)
		}
		return string(out)
	}

	// The guide doesn't know these keys, so it can keep them only by keeping the environments apart.
	ownKeys := map[string]string{
		"shop/staging/cache/host":    "cache.staging",
		"shop/production/cache/host": "cache.production",
		"shop/staging/fake-payments": "on",
	}
	for key, value := range ownKeys {
		runJob(writer, "ringkv put -q "+key+" "+value+"\n")
	}
	runJob(reader, "! ringkv put -q shop/production/pool 1\n")
	page := strings.ReplaceAll(string(read(t, "../../deploy/docs/teams.md")), "localhost:8001", gateway)
	for _, step := range stepsOf(t, page) {
		token := reader
		if strings.Contains(step.commands, "ringkv put") || strings.Contains(step.commands, "-yes") {
			token = writer
		}
		out := runJob(token, step.commands)
		if out != "" && !strings.HasSuffix(out, "\n") { // ringkv get adds a newline only on a terminal
			out += "\n"
		}
		if err := step.compare(out); err != nil {
			t.Error(err)
		}
		if strings.Contains(step.commands, "apply -q -yes") { // the retry of a deployment must keep its undo command
			runJob(token, step.commands)
		}
		for key, want := range ownKeys {
			if got := runJob(reader, "ringkv get -q -exit-if-no 0 "+key+"\n"); got != want {
				t.Fatalf("after\n%s%s is %q, want %q", step.commands, key, got, want)
			}
		}
		// These are the differences that the guide itself creates.
		const want = "shop/production/db/host:db.production\nshop/staging/db/host:db.staging\nshop/staging/debug:on\n"
		if got := runJob(reader, `ringkv get -q -r shop/ | grep -E '/(db/host|debug):'`); got != want {
			t.Fatalf("after\n%sthe environments have\n%swant\n%s", step.commands, got, want)
		}
	}
}

// A pageStep is a block of commands, and the output that the page shows for it.
type pageStep struct{ commands, shown string }

// stepsOf returns all blocks of commands of a page.
func stepsOf(t *testing.T, page string) (steps []pageStep) {
	t.Helper()
	outputs := 0
	for _, match := range blockAndOutput.FindAllStringSubmatch(page, -1) {
		steps = append(steps, pageStep{commands: match[1], shown: match[2]})
		if match[2] != "" {
			outputs++
		}
	}
	if len(steps) == 0 || len(steps) != strings.Count(page, "```sh") {
		t.Fatalf("found %d blocks of commands, want all that the page has", len(steps))
	}
	if blocks := strings.Count(page, "```text"); outputs != blocks {
		t.Errorf("%d of %d blocks of output directly follow their commands, want all", outputs, blocks)
	}
	return steps
}

// compare returns an error unless the page shows that output.
func (s pageStep) compare(output string) error {
	if !tutorialPattern(s.shown).MatchString(withoutVaryingParts(output)) {
		return fmt.Errorf("%sprints:\n%s\nThe page shows:\n%s", s.commands, output, s.shown)
	}
	return nil
}

// follow pastes each block of commands of a page, and compares the output with what the page shows.
func (b *bashSession) follow(t *testing.T, page string) {
	t.Helper()
	for _, step := range stepsOf(t, page) {
		commands, shown := step.commands, step.shown
		paste := func() error {
			got, failures := b.paste(t, commands)
			if err := step.compare(got); err != nil {
				return err
			}
			if want := wantedFailures(commands, shown); !slices.Equal(failures, want) {
				return fmt.Errorf("%shas the non-zero exit statuses %v, want %v. It prints:\n%s",
					commands, failures, want, got)
			}
			return nil
		}
		if commands == "ringkv status\n" { // the tutorial tells its reader to repeat this command
			load.Eventually(t, patience, "the status is as in the tutorial", paste)
		} else if err := paste(); err != nil {
			t.Fatal(err)
		}
	}
}

// blockAndOutput matches a block of commands, and the block of their output if one follows.
var blockAndOutput = regexp.MustCompile("```sh\n([^`]+)```\n(?:\n```text\n([^`]+)```\n)?")

// wantedFailures returns the commands of a block that must exit with a non-zero status, in the format of paste.
func wantedFailures(commands, shown string) []string {
	switch {
	case strings.Contains(commands, "kill -9"): // wait returns the status of the killed node
		return []string{"wait=137"}
	case commands == "ringkv status\n" && strings.Contains(shown, "only two copies"): // keys are under-replicated
		return []string{"ringkv=1"}
	}
	return nil
}

// withFreePorts replaces all ports of the tutorial, including Consul's default ones. It also returns Consul's address.
func withFreePorts(t *testing.T, page string) (replaced, consulAddr string) {
	t.Helper()
	shown := []string{":5001", ":5002", ":5003", ":5004", ":8001"}
	ports, err := subprocess.FreePorts(3 + len(shown))
	if err != nil {
		t.Fatal(err)
	}
	pairs := []string{"consul agent -dev", fmt.Sprintf("consul agent -dev -http-port=%d -server-port=%d "+
		"-serf-lan-port=%d -serf-wan-port=-1 -dns-port=-1 -grpc-port=-1 -grpc-tls-port=-1", ports[0], ports[1], ports[2])}
	for i, port := range shown {
		pairs = append(pairs, port, fmt.Sprint(":", ports[3+i]))
	}
	return strings.NewReplacer(pairs...).Replace(page), subprocess.Loopback(ports[0])
}

var varyingInTutorial = regexp.MustCompile(strings.Join([]string{
	`\d+ +[\d.]+ \w*B +[\d.]+ \w*B +\S+`, // a node's keys, size, free disk and version
	`(?m:[\d.]+ \w*B$)`,                  // its free memory
	`[0-9a-f]{16}-[0-9a-f]{16}`,          // a key's version
	`\d{4}-\d\d-\d\d \d\d:\d\d:\d\d \S+:`,
	`\d\d:\d\d:\d\d`,
	`\d{8}T\d{6}Z`,
	`backup: .+ ago`,
	`by (.+, )?127\.0\.0\.1`, // an author, with or without a token
}, "|"))

// withoutVaryingParts masks versions, times and sizes, and the widths of columns.
func withoutVaryingParts(output string) string {
	return regexp.MustCompile(`[ \t]+`).ReplaceAllString(varyingInTutorial.ReplaceAllString(output, "*"), " ")
}

// tutorialPattern matches the whole output that a block shows. A line "…" stands for any number of lines.
func tutorialPattern(shown string) *regexp.Regexp {
	return regexp.MustCompile("^" + strings.ReplaceAll(regexp.QuoteMeta(withoutVaryingParts(shown)), "…\n", `(.*\n)*`) + "$")
}

// A bashSession is a Bash whose commands print to a terminal, since some print differently to a pipe.
type bashSession struct {
	input    io.Writer
	terminal *os.File
	output   *bufio.Reader // of terminal
}

// startBash starts Bash in dir. When the test ends, Bash is killed with all that it has started.
func startBash(t *testing.T, dir string, env ...string) *bashSession {
	t.Helper()
	terminal, device := openTerminal(t)
	defer device.Close()
	cmd := exec.Command("bash", "--norc")
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr = dir, append(os.Environ(), env...), device, device
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	input, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // the group may have ended
		_ = cmd.Wait()                                      // it reports the signal
		logs, _ := filepath.Glob(filepath.Join(dir, "[ng]*.log"))
		for _, log := range logs { // only a failed run leaves any
			t.Logf("%s:\n%s", filepath.Base(log), read(t, log))
		}
	})
	bash := &bashSession{input: input, terminal: terminal, output: bufio.NewReader(terminal)}
	// If the test binary dies, the input closes, and Bash takes its process group with it.
	bash.paste(t, "trap 'kill -KILL -- -$$' EXIT\n")
	bash.paste(t, `trap 'failures+=" ${BASH_COMMAND%% *}=$?"' ERR`+"\n")
	return bash
}

// paste runs commands to their end. It returns the lines that stay on the screen, and "program=status" for each
// command that exits with a non-zero status. As with set -e, background jobs and the conditions of loops don't count.
func (b *bashSession) paste(t *testing.T, commands string) (output string, failures []string) {
	t.Helper()
	const end = "end of the pasted block"
	if err := b.terminal.SetReadDeadline(time.Now().Add(patience)); err != nil {
		t.Fatal(err)
	}
	if _, err := fmt.Fprintf(b.input, "failures=\n%secho %s$failures\n", commands, end); err != nil {
		t.Fatal(err)
	}
	var screen strings.Builder
	for {
		line, err := b.output.ReadString('\n')
		if err != nil {
			t.Fatalf("%sdoesn't end: %v. It has printed:\n%s%s", commands, err, &screen, line)
		}
		line = strings.TrimRight(line, "\r\n")
		line = line[strings.LastIndex(line, "\r")+1:] // progress bars are overwritten
		if rest, failed, ended := strings.Cut(line, end); ended {
			return screen.String() + rest, strings.Fields(failed)
		}
		screen.WriteString(line + "\n")
	}
}

// openTerminal returns both ends of a new pseudo-terminal: what is written to device can be read from terminal.
func openTerminal(t *testing.T) (terminal, device *os.File) {
	t.Helper()
	fd, err := unix.Open("/dev/ptmx", unix.O_RDWR|unix.O_NOCTTY|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		tier.Need(t, fmt.Errorf("it needs a pseudo-terminal: %w", err))
	}
	terminal = os.NewFile(uintptr(fd), "/dev/ptmx")
	t.Cleanup(func() { terminal.Close() })
	if err := unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0); err != nil {
		t.Fatal(err)
	}
	number, err := unix.IoctlGetUint32(fd, unix.TIOCGPTN)
	if err != nil {
		t.Fatal(err)
	}
	device, err = os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	return terminal, device
}
