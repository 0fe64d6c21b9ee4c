//go:build unix

package subprocess

import (
	"context"
	"errors"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestAwaitEndsWithAProgram(t *testing.T) {
	p, err := Start(Command{
		Name: "broken", Path: "/bin/sh", Args: []string{"-c", "echo no disk; exit 3"},
		Log: filepath.Join(t.TempDir(), "log"),
	})
	if err != nil {
		t.Fatal(err)
	}
	tries := 0
	third := func(context.Context) error {
		if tries++; tries < 3 {
			return errors.New("not yet")
		}
		return nil
	}
	if err := Await(t.Context(), "it works", third); err != nil || tries != 3 {
		t.Errorf("Await() = %v after %d tries, want success after 3", err, tries)
	}
	never := func(context.Context) error { return errors.New("never") }
	err = Await(t.Context(), "it works", never, p)
	if err == nil || !strings.Contains(err.Error(), "broken has ended: exit status 3\nno disk") {
		t.Errorf("Await() = %v, want an error that says why the program ended", err)
	}
}

func TestStopKillsWhatDoesNotStop(t *testing.T) {
	start := func(name, script string) *Process {
		p, err := Start(Command{
			Name: name, Path: "/bin/sh", Args: []string{"-c",
				script + "; echo ready; while :; do sleep 0.01; done"},
			Log: filepath.Join(t.TempDir(), "log"),
		})
		if err != nil {
			t.Fatal(err)
		}
		for !strings.Contains(p.Tail(100), "ready") {
			time.Sleep(time.Millisecond)
		}
		return p
	}
	polite, stubborn := start("polite", "trap 'exit 3' TERM"), start("stubborn", "trap '' TERM")
	if err := Stop(t.Context(), polite); err != nil || polite.State().ExitCode() != 3 {
		t.Errorf("Stop(polite) = %v, exit status %v, want 3", err, polite.State())
	}
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if err := Stop(ctx, stubborn); err == nil || !strings.Contains(err.Error(), "stubborn") {
		t.Errorf("Stop(stubborn) = %v, want an error that names it", err)
	}
	if stubborn.State().Exited() {
		t.Errorf("stubborn ended by itself: %v", stubborn.State())
	}
}
