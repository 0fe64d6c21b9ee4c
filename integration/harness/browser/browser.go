//go:build unix

// Package browser drives a headless Chromium for tests: it opens pages, clicks, types, evaluates
// scripts and takes screenshots. It speaks the DevTools protocol over a pipe, as NUL-terminated JSON
// messages (https://chromedevtools.github.io/devtools-protocol). Start reading at Start.
package browser

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"sync"
	"syscall"
	"time"
)

// Program names the browser, and its Debian package. It is Chromium without the windows, toolbars and extensions, which
// would double the CPU time of a test.
const Program = "chromium-headless-shell"

// A Browser is a running Chromium. It is safe for concurrent use.
type Browser struct {
	cmd *exec.Cmd
	to  *os.File

	mu      sync.Mutex // guards what follows
	lastID  int        // id of the most recent command
	pending map[int]chan<- message
	ended   error
}

type message struct {
	ID     int             `json:"id"`
	Method string          `json:"method,omitempty"`
	Params any             `json:"params,omitempty"`
	Page   string          `json:"sessionId,omitempty"`
	Result json.RawMessage `json:"result,omitempty"`
	Error  *struct {
		Message string `json:"message"`
	} `json:"error,omitempty"`
}

// Start starts a browser with its profile in dir. The caller must Close it.
func Start(dir string, args ...string) (*Browser, error) {
	in, to, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	from, out, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	// Chromium's sandbox doesn't work as root, and /dev/shm is small in containers. Without
	// --allow-pre-commit-input, it drops keys and clicks until a new page has drawn its first frame.
	cmd := exec.Command(Program, append([]string{"--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage",
		"--disable-background-networking", "--allow-pre-commit-input", "--remote-debugging-pipe",
		"--user-data-dir=" + dir}, args...)...)
	// The program is a script whose child is the browser, so Close kills a process group.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.ExtraFiles = []*os.File{in, out} // descriptors 3 and 4
	// Child processes inherit this pipe, so Wait also waits for them. They may write to dir until they exit.
	cmd.Stderr, cmd.WaitDelay = io.Discard, 30*time.Second
	b := &Browser{cmd: cmd, to: to, pending: map[int]chan<- message{}}
	if err := errors.Join(cmd.Start(), in.Close(), out.Close()); err != nil {
		return nil, fmt.Errorf("start %s: %w", Program, err)
	}
	go b.readResponses(from)
	return b, nil
}

// readResponses delivers each response to the pending call with its id, until the browser exits.
func (b *Browser) readResponses(from *os.File) {
	defer func() { _ = from.Close() }() // the browser has exited by then
	for r := bufio.NewReader(from); ; {
		text, err := r.ReadBytes(0)
		if err != nil {
			b.mu.Lock()
			defer b.mu.Unlock()
			b.ended = fmt.Errorf("the browser has ended: %w", err)
			for _, answer := range b.pending {
				close(answer)
			}
			clear(b.pending)
			return
		}
		var m message
		if json.Unmarshal(text[:len(text)-1], &m) != nil || m.ID == 0 { // events have no id
			continue
		}
		b.mu.Lock()
		if answer := b.pending[m.ID]; answer != nil {
			answer <- m
			delete(b.pending, m.ID)
		}
		b.mu.Unlock()
	}
}

// call sends a command, and waits for its result.
func (b *Browser) call(ctx context.Context, page, method string, params, result any) error {
	answer := make(chan message, 1)
	b.mu.Lock()
	b.lastID++
	id, ended := b.lastID, b.ended
	if ended == nil {
		b.pending[id] = answer
		text, err := json.Marshal(message{ID: id, Method: method, Params: params, Page: page})
		if err == nil {
			_, err = b.to.Write(append(text, 0))
		}
		ended = err
	}
	b.mu.Unlock()
	if ended != nil {
		return fmt.Errorf("%s: %w", method, ended)
	}
	select {
	case <-ctx.Done():
		return fmt.Errorf("%s: %w", method, ctx.Err())
	case m, ok := <-answer:
		switch {
		case !ok:
			return fmt.Errorf("%s: the browser has ended", method)
		case m.Error != nil:
			return fmt.Errorf("%s: %s", method, m.Error.Message)
		case result == nil:
			return nil
		}
		return json.Unmarshal(m.Result, result)
	}
}

// Close shuts the browser down, and kills it if it doesn't respond.
func (b *Browser) Close() error {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	if b.call(ctx, "", "Browser.close", nil, nil) != nil {
		_ = syscall.Kill(-b.cmd.Process.Pid, syscall.SIGKILL) // fails if it has already exited
	}
	_ = b.cmd.Wait() // the exit status doesn't matter
	return b.to.Close()
}
