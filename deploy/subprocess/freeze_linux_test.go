package subprocess

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

func TestNoThreadRunsAfterFreeze(t *testing.T) {
	if os.Getenv("BUSY") != "" { // this is the child
		go func() {
			for {
				_, _ = io.Discard.Write(nil)
			}
		}()
		fmt.Println("ready")
		select {}
	}
	p, err := Start(Command{Name: "busy", Path: os.Args[0], Args: []string{"-test.run", t.Name() + "$"},
		Env: []string{"BUSY=yes"}, Log: filepath.Join(t.TempDir(), "log")})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = p.Kill() }() // fails only if the signal isn't permitted
	if err := Await(t.Context(), "the child is ready", func(context.Context) error {
		if !strings.Contains(p.Tail(100), "ready") {
			return errors.New("it hasn't said so")
		}
		return nil
	}, p); err != nil {
		t.Fatal(err)
	}
	for range 50 {
		if err := p.Freeze(t.Context()); err != nil {
			t.Fatal(err)
		}
		threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/status", p.PID()))
		if err != nil || len(threads) < 2 {
			t.Fatalf("the child has the threads %q (%v), want several", threads, err)
		}
		for _, thread := range threads {
			if status, err := os.ReadFile(thread); err != nil || !strings.Contains(string(status), "T (stopped)") {
				t.Fatalf("%s hasn't stopped (%v):\n%.100s", thread, err, status)
			}
		}
		if err := p.Signal(syscall.SIGCONT); err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(p.Kill(), p.Freeze(t.Context())); err != nil {
		t.Errorf("Freeze after the exit = %v, want no error", err)
	}
}
