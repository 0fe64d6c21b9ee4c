package inprocess

import (
	"context"
	"errors"
	"io"
	"os"
	"sync"
	"time"

	"ringkv/hashring/base/machine"
)

// ErrKilled is the result of a program that was killed, or has killed itself.
var ErrKilled = errors.New("killed")

// maxLog is how much of the end of its log a program keeps at least.
const maxLog = 1 << 20

// A starter is server.Start of the node or the gateway.
type starter func(m machine.Machine, version string, args []string, out io.Writer) (func(context.Context) error, error)

// A program is one run of a node or gateway: what a process is otherwise.
type program struct {
	host   *host
	data   string // the data directory; empty for a gateway
	memory int64  // see machine.Machine
	log    *logBuffer
	stop   context.CancelFunc // what SIGTERM does
	ended  chan struct{}
	err    error // set before ended is closed

	killed   chan struct{} // asks for a crash; has room for one request
	expected bool          // the test has ended the program, or waited for its end
}

// start runs the program until it ends, is stopped or is killed.
func (p *program) start(start starter, name string, args []string, env map[string]string) error {
	p.ended, p.killed = make(chan struct{}), make(chan struct{}, 1)
	m := machine.Machine{Network: p.host, Name: name, Env: env, Log: p.log, Kill: p.kill, Memory: p.memory}
	run, err := start(m, "dev", args, p.log)
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancel(context.Background())
	if p.data != "" {
		ctx = traceBackfills(ctx)
	}
	p.stop = stop
	returned := make(chan struct{})
	go func() {
		defer close(returned)
		p.err = run(ctx)
	}()
	go func() {
		defer close(p.ended)
		defer p.host.kill()
		select {
		case <-returned:
		case <-p.killed:
			p.err = p.crash(returned)
		}
	}()
	return nil
}

func (p *program) kill() {
	select {
	case p.killed <- struct{}{}:
	default:
	}
}

// crash ends the program as SIGKILL would. Goroutines can't be killed, so they stop in order, but without a network, and
// what they still write to the data directory is undone.
func (p *program) crash(returned <-chan struct{}) error {
	time.Sleep(time.Nanosecond) // all other goroutines wait from here on, until this one wakes them or waits itself
	var failed error
	saved := p.data + ".killed"
	if p.data != "" {
		failed = os.CopyFS(saved, os.DirFS(p.data))
	}
	p.log.mute(true)
	defer p.log.mute(false)
	p.host.kill()
	p.stop()
	<-returned
	if p.data != "" && failed == nil {
		failed = errors.Join(os.RemoveAll(p.data), os.Rename(saved, p.data))
	}
	if failed != nil {
		return failed
	}
	return ErrKilled
}

func (p *program) hasEnded() bool {
	select {
	case <-p.ended:
		return true
	default:
		return false
	}
}

// A logBuffer has the end of the log of all runs of a program.
type logBuffer struct {
	mu    sync.Mutex
	text  []byte
	muted bool
}

func (l *logBuffer) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.text) > 2*maxLog {
		l.text = l.text[:copy(l.text, l.text[len(l.text)-maxLog:])]
	}
	if !l.muted {
		l.text = append(l.text, b...)
	}
	return len(b), nil
}

func (l *logBuffer) mute(on bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.muted = on
}

func (l *logBuffer) tail(n int) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return string(l.text[max(0, len(l.text)-n):])
}
