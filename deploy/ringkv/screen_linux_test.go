package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/rivo/uniseg"
	"golang.org/x/sys/unix"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/hashring/base/machine"
	"ringkv/integration/inprocess"
)

// A testScreen is a pseudo-terminal.
type testScreen struct {
	t                *testing.T
	keyboard, device *os.File
	pages            chan string // what was written to device, up to each NUL
}

// newTestScreen must be called outside of WithCluster.
func newTestScreen(t *testing.T) *testScreen {
	s := &testScreen{t: t, pages: make(chan string, 1)}
	fd, err := unix.Open("/dev/ptmx", unix.O_RDWR|unix.O_NOCTTY|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	s.check(err)
	s.keyboard = os.NewFile(uintptr(fd), "/dev/ptmx")
	s.check(unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0))
	number, err := unix.IoctlGetUint32(fd, unix.TIOCGPTN)
	s.check(err)
	s.device, err = os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0)
	s.check(err)
	go func() {
		defer close(s.pages)
		in := bufio.NewReader(s.keyboard)
		for page, err := in.ReadString(0); err == nil; page, err = in.ReadString(0) {
			s.pages <- strings.ReplaceAll(page[:len(page)-1], "\r", "")
		}
	}()
	t.Cleanup(func() {
		_, _ = s.device.Close(), s.keyboard.Close()
		for range s.pages {
		}
	})
	t.Setenv("TERM", "xterm")
	t.Setenv("NO_COLOR", "1")
	t.Setenv("VISUAL", "")
	s.resize(80)
	return s
}

func (s *testScreen) check(err error) {
	if s.t.Helper(); err != nil {
		s.t.Fatal(err)
	}
}

func (s *testScreen) resize(width int) {
	s.check(unix.IoctlSetWinsize(int(s.device.Fd()), unix.TIOCSWINSZ, &unix.Winsize{Col: uint16(width), Row: 50}))
}

// press types keys, and connects standard input and error to the terminal until the test ends.
func (s *testScreen) press(t *testing.T, keys string) {
	clitest.SetStdin(t, s.device)
	clitest.SetStderr(t, s.device)
	_, err := s.keyboard.WriteString(keys)
	s.check(err)
}

// run returns what a command prints on the terminal.
func (s *testScreen) run(ctx context.Context, line string) (string, error) {
	run, err := clitest.Start(s.t, strings.Fields(line), s.device)
	if err == nil {
		err = run(ctx)
	}
	return s.page(), err
}

// page returns what was printed on the terminal since the last call.
func (s *testScreen) page() string {
	_, err := s.device.Write([]byte{0})
	s.check(err)
	return strings.ReplaceAll(<-s.pages, "\x1b[H\x1b[J", "")
}

// show is run for a command that must succeed. It interrupts top after some seconds.
func (s *testScreen) show(c clitest.Cluster, line string) string {
	c.T.Helper()
	ctx, cancel := context.WithTimeout(machine.With(c.T.Context(), c.Machine()), 7*time.Second)
	defer cancel()
	text, err := s.run(ctx, line)
	if err != nil {
		c.T.Fatalf("ringkv %s: %v\n%s", line, err, text)
	}
	return text
}

func TestAllTablesFitANarrowTerminal(t *testing.T) {
	clitest.Serial(t)
	tables := map[string][]string{
		"ls": {"-l -r $F"}, "du": {"$F"}, "edit": {"$K"}, "cp": {"-r -dry-run $F to/$F"}, "mv": {"-r -dry-run $F to/"},
		"rm": {"-r -dry-run $F"}, "apply": {"-yes $D $F"}, "log": {"$F", "-p $F"}, "diff": {"-since $T $F"},
		"undo": {"-yes -to $T $F"}, "status": {""}, "top": {""}, "where": {"$K"}, "readers": {"$K"}, "folders": {""},
		"mirror": {"-from $G -replace -dry-run other/ $F"},
	}
	without := strings.Fields("get grep watch put rollouts backup restore export import adopt finish release promote " +
		"erase completion version")
	colour, sentence := regexp.MustCompile("\x1b\\[(1|3[1236])?m"), regexp.MustCompile(`copy\.|requests a second`)
	wholeKey := regexp.MustCompile(`^(    [A-Z]+: |    to )?\S+/\S*$`) // the terminal wraps it, so it can be copied
	s := newTestScreen(t)
	fromConsul := []string{"-from-consul", strings.Repeat("legacy/", 10)}
	clitest.WithCluster(t, inprocess.Options{Nodes: 1, Replicas: 1, GatewayArgs: fromConsul}, func(t *testing.T, c clitest.Cluster) {
		const folder = "config/payments-service/本番環境のデータベース設定🙂/production/eu-central-1/primary/"
		const value = "a: \x1b[2J\tb\u202e\n"
		c.Expect(0, "", "put", folder+"sub/pool-size", value+strings.Repeat("東京", 50))
		c.Expect(0, "", "put", "other/key", "v")
		c.WatchFolder(t, "g1", "config/")
		t.Setenv("EDITOR", "echo more >>")
		for width, noColour := range map[int]string{80: "", 57: "1", 30: ""} {
			time.Sleep(time.Second)
			s.resize(width)
			t.Setenv("NO_COLOR", noColour)
			words := strings.NewReplacer("$F", folder, "$K", folder+"sub/pool-size", "$T", clitest.TimeArgument(),
				"$D", clitest.DirWithFile(t, "new", value), "$G", c.Addr)
			time.Sleep(time.Second)
			for _, cmd := range commands {
				if tables[cmd.Name] == nil && !slices.Contains(without, cmd.Name) {
					t.Errorf("say here whether %s prints a table", cmd.Name)
				}
				for _, args := range tables[cmd.Name] {
					text := s.show(c, cmd.Name+" "+words.Replace(args))
					if text == "" || colour.MatchString(text) != (noColour == "") {
						t.Errorf("%s with NO_COLOR=%s prints %q", cmd.Name, noColour, text)
					}
					for line := range strings.SplitSeq(colour.ReplaceAllString(text, ""), "\n") {
						mayWrap := sentence.MatchString(line) || wholeKey.MatchString(line)
						isTooWide := uniseg.StringWidth(line) > width && !mayWrap
						hasCutKey := strings.Contains(line, "config/p") && !strings.Contains(line, folder)
						if isTooWide || (hasCutKey && cmd.Name != "top") || strings.ContainsFunc(line, output.IsInvisible) {
							t.Errorf("%s prints on %d columns: %q", cmd.Name, width, line)
						}
					}
				}
			}
		}
	})
}

func TestPlansAndHistoryShowEachChange(t *testing.T) {
	clitest.Serial(t)
	s := newTestScreen(t)
	s.resize(400)
	clitest.WithCluster(t, clitest.SmallCluster, func(t *testing.T, c clitest.Cluster) {
		for i, separator := range []string{"\n", ","} { // YAML, and JSON on one line
			filler := strings.Repeat("unchanged"+separator, 100)
			was := filler + "port=80" + separator + filler + "mode=off" + separator + filler
			is := strings.NewReplacer("=80", "=90", "=off", "=on").Replace(was)
			dir := clitest.DirWithFile(t, "k", is)
			t.Setenv("EDITOR", "cp "+dir+"/k")
			for j, tt := range []struct{ line, then, now string }{
				{"apply -yes $D $F", "", was}, {"cp -replace new $Fk", "", was}, {"mv -replace new $Fk", "", was},
				{"edit $Fk", "", was}, {"undo -yes -to $T $F", is, was}, {"diff -since $T $F", was, is},
				{"log -p -since $T $F", was, is},
			} {
				folder := fmt.Sprintf("f%d%d/", i, j)
				c.Expect(0, "", "put", "new", is)
				c.Expect(0, "", "put", folder+"k", tt.then)
				c.OutwaitSkew()
				line := strings.NewReplacer("$D", dir, "$F", folder, "$T", clitest.TimeArgument()).Replace(tt.line)
				c.OutwaitSkew()
				c.Expect(0, "", "put", folder+"k", tt.now)
				text := s.show(c, line)
				for _, want := range []string{`-.*port=80`, `\+.*port=90`, `-.*mode=off`, `\+.*mode=on`} {
					if !regexp.MustCompile("\n    "+want).MatchString(text) || len(text) > 700 {
						t.Errorf("%s: want %s in a short diff:\n%s", tt.line, want, text)
					}
				}
			}
		}
		c.Put("/v1/kv/binary?flags=42", "", make([]byte, 100))
		text := s.show(c, "cp -replace -dry-run binary new")
		if !strings.Contains(text, "flags 0 becomes flags 42") || !strings.Contains(text, "Not shown") {
			t.Errorf("the plan hides a change:\n%s", text)
		}
		if text := s.show(c, "cp -q -replace f04/k new"); strings.Contains(text, "port=") {
			t.Errorf("a quiet plan has a diff:\n%s", text)
		}
		out := c.Expect(0, "to see how the values change, add -p", "cp", "-replace", "-dry-run", "binary", "new")
		if strings.Count(out, "\n") != 1 {
			t.Errorf("a pipe gets more than the row:\n%s", out)
		}
		if out := c.Expect(0, "\n    +mode=on\n", "log", "-p", "f06/k"); strings.Count(out, "+unchanged") != 300 {
			t.Errorf("a pipe gets an abridged log:\n%s", out)
		}
	})
}

func TestEditAsksBeforeStoringAnEmptyFile(t *testing.T) {
	clitest.Serial(t)
	s := newTestScreen(t)
	t.Setenv("EDITOR", ": >")
	clitest.WithCluster(t, clitest.SmallCluster, func(t *testing.T, c clitest.Cluster) {
		for answer, want := range map[string]string{"\n": "v", "y\n": ""} {
			c.Put("/kv/k", "", []byte("v"))
			s.press(t, answer)
			text, err := s.run(machine.With(t.Context(), c.Machine()), "edit k")
			if got := c.Expect(0, "", "get", "k"); got != want || (err == nil) != (want == "") {
				t.Errorf("after the answer %q, the value is %q (%v):\n%s", answer, got, err, text)
			}
		}
	})
}

func TestATerminalIsAskedAboutABrokenValue(t *testing.T) {
	clitest.Serial(t)
	s := newTestScreen(t)
	dir := clitest.DirWithFile(t, "data", clitest.BrokenYAML)
	t.Setenv("EDITOR", "cp "+dir+"/data")
	clitest.WithCluster(t, clitest.SmallCluster, func(t *testing.T, c clitest.Cluster) {
		c.Put("/kv/draft", "", []byte(clitest.BrokenYAML))
		for line, overrule := range map[string]string{
			"put app/data @" + dir + "/data": "y\n", "apply " + dir + " app/": "y\n", "edit app/data": "s\n",
			"cp -replace draft app/data": "y\n", "import -replace " + clitest.ExportFile(t, "app/data", clitest.BrokenYAML): "y\n",
		} {
			for answer, want := range map[string]string{"\n": clitest.ValidYAML, overrule: clitest.BrokenYAML} {
				c.Put("/kv/app/data", "", []byte(clitest.ValidYAML))
				s.press(t, answer)
				text, err := s.run(machine.With(t.Context(), c.Machine()), line)
				isNamedFirst := regexp.MustCompile(`(?s)"app/data".* line 4.*\[y/N\]`).MatchString(text)
				if got := c.Expect(0, "", "get", "app/data"); got != want || (err == nil) != (answer == overrule) || !isNamedFirst {
					t.Errorf("%s: after the answer %q, the value is %q (%v):\n%s", line, answer, got, err, text)
				}
			}
		}
	})
}

func TestQEndsTop(t *testing.T) {
	gateway := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		_, _ = io.WriteString(w, clitest.BusyReport)
	}))
	defer gateway.Close()
	s := newTestScreen(t)
	s.press(t, "q")
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if _, err := s.run(ctx, "top -gateway "+gateway.URL); err != nil || ctx.Err() != nil {
		t.Errorf("top ends with %v, and its context with %v", err, ctx.Err())
	}
	if mode, err := unix.IoctlGetTermios(int(s.device.Fd()), unix.TCGETS); err != nil || mode.Lflag&unix.ECHO == 0 {
		t.Errorf("top leaves the terminal without echo (%v)", err)
	}
}
