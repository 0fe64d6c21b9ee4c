package settings_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"testing"
	"time"

	"ringkv/gateway/program/settings"
)

func TestMainSaysHowItEnded(t *testing.T) {
	for _, tt := range []struct {
		name       string
		start, run error
		status     int
		said       string
	}{
		{"well", nil, nil, 0, ""},
		{"help", flag.ErrHelp, nil, 0, ""},
		{"wrong flags", errors.Join(errors.New("-a is wrong"), errors.New("-b as well")), nil, 2,
			"prog: -a is wrong; -b as well\n"},
		{"flags that don't fit the machine", nil,
			fmt.Errorf("join: %w", &settings.UsageError{Problem: "not listed"}), 2,
			"prog: join: not listed\n"},
		{"failure", nil, errors.New("disk"), 1, "prog: disk\n"},
	} {
		var errs strings.Builder
		status := settings.Main("prog", "v1", nil, io.Discard, &errs,
			func([]string, io.Writer) (func(context.Context) error, error) {
				return func(context.Context) error { return tt.run }, tt.start
			})
		if status != tt.status || errs.String() != tt.said {
			t.Errorf("%s: status %d, %q, want %d, %q",
				tt.name, status, errs.String(), tt.status, tt.said)
		}
	}
}

func TestVersion(t *testing.T) {
	var out strings.Builder
	status := settings.Main("prog", "v1", []string{"-version"}, &out, io.Discard, nil)
	if status != 0 || out.String() != "prog v1\n" {
		t.Errorf("-version: status %d, %q, want 0 and prog v1", status, out.String())
	}
}

func TestASecondCtrlCKills(t *testing.T) {
	if os.Getenv("HANGS") != "" {
		os.Exit(settings.Main("prog", "v1", nil, os.Stdout, os.Stderr,
			func(_ []string, out io.Writer) (func(context.Context) error, error) {
				return func(context.Context) error {
					_, err := fmt.Fprintln(out, "runs")
					time.Sleep(10 * time.Second) // whatever ctx says
					return err
				}, nil
			}))
	}
	// A script's background job ignores SIGINT. Its children inherit that, unless it has a handler.
	_, stop := signal.NotifyContext(t.Context(), os.Interrupt)
	prog := exec.CommandContext(t.Context(), os.Args[0], "-test.run", t.Name()+"$")
	prog.Env = append(os.Environ(), "HANGS=yes")
	out, err := prog.StdoutPipe()
	err = errors.Join(err, prog.Start())
	stop()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := out.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- prog.Wait() }()
	for {
		_ = prog.Process.Signal(os.Interrupt) // it may have ended just now
		select {
		case err := <-ended:
			if prog.ProcessState.ExitCode() != -1 { // no signal has killed it
				t.Errorf("the program ended by itself: %v", err)
			}
			return
		case <-time.After(time.Millisecond):
		}
	}
}
