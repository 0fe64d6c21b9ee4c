// Package clitest runs the commands of ringkv in tests: against a cluster in fake time (WithCluster), two of them
// (WithRegions), or a scripted gateway (Play). A package's TestMain names its commands: see Main.
package clitest

import (
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/program/settings"
)

// A StartFunc parses a command line, and returns the function that runs it.
type StartFunc func(p cli.Program, args []string, out io.Writer) (func(context.Context) error, error)

// start is that of Main.
var start StartFunc

// Main is the TestMain of a package whose tests run command lines. It keeps the settings of the user's shell from them.
// Called as ringkv, the test binary is that program, which saves linking it.
func Main(m *testing.M, program StartFunc) {
	start = program
	if filepath.Base(os.Args[0]) == "ringkv" {
		os.Exit(settings.Main("ringkv", "test", os.Args[1:], os.Stdout, os.Stderr,
			func(args []string, out io.Writer) (func(context.Context) error, error) {
				return start(cli.ThisProcess("dev"), args, out)
			}))
	}
	// The first Notify starts a goroutine of the runtime, which must not belong to a test in fake time.
	interrupts := make(chan os.Signal, 1)
	signal.Notify(interrupts, os.Interrupt)
	signal.Stop(interrupts)
	for _, variable := range os.Environ() {
		name, _, _ := strings.Cut(variable, "=")
		if strings.HasPrefix(name, "CONSUL_") || strings.HasPrefix(name, "AWS_") ||
			name == "RINGKV_GATEWAY" || name == "TZ" || name == "VISUAL" {
			_ = os.Unsetenv(name) // the name is valid
		}
	}
	m.Run()
}

// Commands returns a program that has only some commands, so that a package's tests don't depend on the others.
func Commands(commands ...cli.Command) StartFunc {
	return func(p cli.Program, args []string, out io.Writer) (func(context.Context) error, error) {
		i := slices.IndexFunc(commands, func(c cli.Command) bool { return c.Name == args[0] })
		if i < 0 { // an error might be what the test expects
			panic("add the command " + args[0] + " to TestMain")
		}
		return commands[i].Start(p, args[1:], out)
	}
}

// A process has what the commands of one test get in place of the streams and RINGKV_GATEWAY of the test binary. So
// tests that change only these can run in parallel.
type process struct {
	stdin, stderr *os.File
	gateway       string
	confirm       cli.AskFunc
	isSerial      bool // WithCluster must not call t.Parallel
}

// processes has a process for the name of each top-level test that has changed its own.
var processes sync.Map

func processOf(t *testing.T) (test string, _ process) {
	test, _, _ = strings.Cut(t.Name(), "/")
	p, _ := processes.LoadOrStore(test, process{stdin: os.Stdin, stderr: os.Stderr})
	return test, p.(process)
}

// changeProcess changes what later commands get, until t ends.
func changeProcess(t *testing.T, change func(*process)) {
	test, before := processOf(t)
	t.Cleanup(func() { processes.Store(test, before) })
	changed := before
	change(&changed)
	processes.Store(test, changed)
}

// ProgramOf returns the Program for one command of a test. Its default gateway is a port that nobody can listen on.
func ProgramOf(t *testing.T) cli.Program {
	_, p := processOf(t)
	return cli.Program{Version: "dev", Console: &output.Console{In: p.stdin, Err: p.stderr}, Confirm: p.confirm,
		Address: cmp.Or(p.gateway, os.Getenv("RINGKV_GATEWAY")), Defaults: client.Defaults{Gateway: "127.0.0.1:0"}}
}

// Serial keeps WithCluster from running a test in parallel with others. A test calls it first if it changes the variables,
// the directory or the time zone of the test binary.
func Serial(t *testing.T) {
	changeProcess(t, func(p *process) { p.isSerial = true })
}

// runInParallel calls t.Parallel once, unless t is a subtest or Serial.
func runInParallel(t *testing.T) {
	if test, p := processOf(t); test == t.Name() && !p.isSerial {
		Serial(t)
		t.Parallel()
	}
}

// SetGateway has the effect of setting RINGKV_GATEWAY.
func SetGateway(t *testing.T, address string) {
	changeProcess(t, func(p *process) { p.gateway = address })
}

// SetStdin makes a file the standard input.
func SetStdin(t *testing.T, file *os.File) {
	changeProcess(t, func(p *process) { p.stdin = file })
}

// SetStderr makes a file the standard error.
func SetStderr(t *testing.T, file *os.File) {
	changeProcess(t, func(p *process) { p.stderr = file })
}

// AnswerWith makes answer the user at the terminal.
func AnswerWith(t *testing.T, answer func(question string) error) {
	changeProcess(t, func(p *process) {
		p.confirm = func(_ context.Context, question string) error { return answer(question) }
	})
}

// Hints returns what has been written to standard error since the last call.
func Hints(t *testing.T) func() string {
	file, err := os.Create(filepath.Join(t.TempDir(), "stderr"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = file.Close() })
	SetStderr(t, file)
	seen := 0
	var mu sync.Mutex // a command may run in the background
	return func() string {
		mu.Lock()
		defer mu.Unlock()
		text, _ := os.ReadFile(file.Name())
		text, seen = text[seen:], len(text)
		return string(text)
	}
}

// PipeIn makes text the standard input.
func PipeIn(t *testing.T, text string) {
	from, to, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = from.Close() })
	SetStdin(t, from)
	outsideOfBubbles <- func() { // the pipe may be full until the command reads it
		_, _ = io.WriteString(to, text)
		_ = to.Close()
	}
}

// Start parses a command line, and returns the function that runs it.
func Start(t *testing.T, args []string, out io.Writer) (func(context.Context) error, error) {
	return start(ProgramOf(t), args, out)
}

// ExitStatus runs a command line as main does, except that the end of ctx stands for a signal.
func ExitStatus(ctx context.Context, p cli.Program, args []string, out, errs io.Writer) int {
	return settings.Main("ringkv", "test", args, out, errs, func(args []string, out io.Writer) (func(context.Context) error, error) {
		run, err := start(p, args, out)
		return func(context.Context) error { return run(ctx) }, err
	})
}

// Run runs a command line. errs has its error, and not its hints.
func Run(t *testing.T, args ...string) (status int, out, errs string) {
	var o, e strings.Builder
	status = ExitStatus(t.Context(), ProgramOf(t), args, &o, &e)
	return status, o.String(), e.String()
}

// A Session runs commands as a shell does, and checks how they end.
type Session struct {
	*testing.T
	Said func() string
}

// NewSession returns a session that has the standard error of later commands.
func NewSession(t *testing.T) Session { return Session{t, Hints(t)} }

// Expect runs ringkv, and wants an exit status, exactly that output, and a part of standard error.
func (s Session) Expect(status int, out, says string, args ...string) {
	s.Helper()
	got, printed, errs := Run(s.T, args...)
	ending{got, printed, s.Said() + errs}.check(s.T, status, out, says, args)
}

var ErrNo = errors.New("the answer was no")
