//go:build unix

package main

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"
	"testing"
	"time"
)

// A program that dies of a signal can't stop its children. -await needs none, and ends by the same context as a cluster.
func TestAClosedTerminalEndsTheProgramInOrder(t *testing.T) {
	const gatewayVariable = "RINGKV_TEST_AWAITED_GATEWAY"
	if gateway := os.Getenv(gatewayVariable); gateway != "" {
		os.Args = []string{"run", "-await", gateway}
		main()
		return
	}
	// Under nohup, the child would inherit that SIGHUP is ignored.
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	defer signal.Stop(hangups)

	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	waiting, endWait := context.WithCancel(ctx)
	defer endWait()
	gateway := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		endWait()
		w.WriteHeader(http.StatusServiceUnavailable)
	}))
	defer gateway.Close()
	child := exec.CommandContext(ctx, os.Args[0], "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), gatewayVariable+"="+strings.TrimPrefix(gateway.URL, "http://"))
	stderr, err := child.StderrPipe()
	if err == nil {
		err = child.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	<-waiting.Done()
	if err := errors.Join(stderr.Close(), child.Process.Signal(syscall.SIGHUP)); err != nil {
		t.Error(err)
	}
	if err := child.Wait(); child.ProcessState.ExitCode() != 1 {
		t.Errorf("run ends with %v, want exit status 1 for an interrupted wait", err)
	}
}
