//go:build unix

// Package subprocess manages child processes: it starts them, waits until they are ready, and stops
// them. `make run`, `make demo`, the benchmark and the tests use it for nodes, gateways, Consul and
// the stores that the benchmark compares. It restarts nothing by itself. Start reading at Start.
//
//	node, err := subprocess.Start(subprocess.Command{Name: "n1", Path: "bin/kvnode", Log: "n1.log"})
//	…
//	err = subprocess.Stop(ctx, node) // SIGTERM, and SIGKILL when ctx is done
//
// A child's stdout and stderr go to its log file. On Linux no child outlives its parent.
package subprocess

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"syscall"
	"time"
)

// A Command describes a process to start.
type Command struct {
	Name  string   // names the process in messages
	Path  string   // path of the executable
	Args  []string // arguments, without the executable's name
	Env   []string // NAME=value, in addition to the caller's environment
	Log   string   // file to which stdout and stderr are appended
	Group uint32   // group id to run under, for firewall rules; 0 is the caller's
}

// A Process is a command that was started. Its methods are safe for concurrent use.
type Process struct {
	Command
	cmd   *exec.Cmd
	ended chan struct{}
}

// Start starts a process without waiting until it is ready.
func Start(c Command) (*Process, error) {
	log, err := os.OpenFile(c.Log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, fmt.Errorf("start %s: %w", c.Name, err)
	}
	p := &Process{Command: c, cmd: exec.Command(c.Path, c.Args...), ended: make(chan struct{})}
	p.cmd.Env = slices.Concat(os.Environ(), c.Env)
	p.cmd.Stdout, p.cmd.Stderr = log, log
	p.cmd.SysProcAttr = attributes()
	if c.Group != 0 {
		p.cmd.SysProcAttr.Credential = &syscall.Credential{Gid: c.Group, NoSetGroups: true}
	}
	if err := errors.Join(p.cmd.Start(), log.Close()); err != nil {
		return nil, fmt.Errorf("start %s: %w", c.Name, err)
	}
	go func() {
		defer close(p.ended)
		_ = p.cmd.Wait() // State reports the exit status
	}()
	return p, nil
}

// PID returns the process id.
func (p *Process) PID() int { return p.cmd.Process.Pid }

// Ended returns a channel that is closed when the process has exited.
func (p *Process) Ended() <-chan struct{} { return p.ended }

// State waits for the process to exit and returns its exit status.
func (p *Process) State() *os.ProcessState {
	<-p.ended
	return p.cmd.ProcessState
}

// Signal sends a signal. It is no error if the process has already exited.
func (p *Process) Signal(s syscall.Signal) error {
	if err := p.cmd.Process.Signal(s); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("send %v to %s: %w", s, p.Name, err)
	}
	return nil
}

// Freeze sends SIGSTOP and waits until all threads of the process have stopped, for a minute at most. The signal alone
// isn't enough: on a busy machine, a server may still answer a request that is sent after it. SIGCONT ends the freeze.
// It is no error if the process has already exited.
func (p *Process) Freeze(ctx context.Context) error {
	if err := p.Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for !isFrozen(p.PID()) {
		select {
		case <-p.ended:
			return nil
		case <-ctx.Done():
			return fmt.Errorf("wait until %s has stopped: %w", p.Name, ctx.Err())
		case <-time.After(time.Millisecond):
		}
	}
	return nil
}

// Kill sends SIGKILL and waits for the process to exit.
func (p *Process) Kill() error {
	if err := p.Signal(syscall.SIGKILL); err != nil {
		return err
	}
	<-p.ended
	return nil
}

// Stop sends SIGTERM to all of the processes and waits for them to exit. When ctx is done it kills
// those that are left, and names them in the error.
func Stop(ctx context.Context, all ...*Process) error {
	var errs []error
	for _, p := range all {
		errs = append(errs, p.Signal(syscall.SIGTERM))
	}
	for _, p := range all {
		select {
		case <-p.ended:
		case <-ctx.Done():
			errs = append(errs, fmt.Errorf("%s did not stop in time: killed", p.Name),
				p.Kill())
		}
	}
	return errors.Join(errs...)
}

// Tail returns the last bytes of the log, for a message about a failure.
func (p *Process) Tail(maxBytes int) string {
	text, err := os.ReadFile(p.Log)
	if err != nil {
		return err.Error()
	}
	return string(text[max(0, len(text)-maxBytes):])
}
