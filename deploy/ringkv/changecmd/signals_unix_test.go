//go:build unix

package changecmd

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/client"
)

// Only a real process gets signals. Its standard output is a closed pipe, and it deletes more keys than it
// sends at a time.
func TestUndoCommandSurvivesSignals(t *testing.T) {
	const version, keys = "000d162d6dcd290e-3f667a0e42feb466", client.Concurrency + 1
	value := strings.Repeat("v", 17<<10) // too large for a batch, so each key has a request
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	for _, sent := range []syscall.Signal{syscall.SIGHUP, syscall.SIGTERM, syscall.SIGINT} {
		if signal.Ignored(sent) { // the process would inherit that
			continue
		}
		var deletes atomic.Int64
		allBegun, answer := make(chan struct{}), make(chan struct{})
		gateway := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			if r.URL.Path == "/export" {
				for i := range keys {
					_, _ = fmt.Fprintf(w, `{"key":"old/%03d","value":%q,"version":%q}`+"\n", i, value, version)
				}
				return
			} else if r.URL.Path == "/apply/" && !r.URL.Query().Has("dry-run") {
				n := deletes.Add(1)
				if n == keys { // so the first delete has been noted
					close(allBegun)
				}
				if n > 1 {
					<-answer
				}
			}
			_, _ = io.WriteString(w, `{"max_bytes":1000000,"version":"`+version+`"}`+"\n")
		}))
		reader, closed, err := os.Pipe()
		if err != nil || reader.Close() != nil {
			t.Fatal(err)
		}
		var errs strings.Builder
		rm := exec.CommandContext(t.Context(), self, "rm", "-q", "-r", "-yes", "-key-by-key", "old/")
		rm.Args[0], rm.Env = "ringkv", []string{"RINGKV_GATEWAY=" + gateway.URL} // see clitest.Main
		rm.Stdout, rm.Stderr = closed, &errs
		if err := rm.Start(); err != nil {
			t.Fatal(err)
		}
		ended := make(chan error, 1)
		go func() { ended <- rm.Wait() }()
		select {
		case err := <-ended:
			t.Fatalf("rm has ended early: %v: %s", err, &errs)
		case <-allBegun:
		}
		// Ctrl-C is repeated until the process ends, since the kernel merges signals that arrive together.
		for again := time.Tick(time.Millisecond); rm.Process.Signal(sent) == nil && sent == syscall.SIGINT; {
			<-again
		}
		close(answer)
		if err := <-ended; !strings.Contains(errs.String(), "ringkv undo -change "+version+" old/") {
			t.Errorf("after %v, rm ends with %v, and without its undo: %s", sent, err, &errs)
		}
		gateway.Close()
		_ = closed.Close()
	}
}
