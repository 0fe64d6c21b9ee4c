// Package machine is what a node or gateway needs of the computer that it runs on: its network, its name, its
// environment and a place for its log. The zero Machine is the operating system. Tests fill one in to run the shipped
// programs as a whole cluster in one process: see integration/inprocess.
//
// A Machine travels in the context of a program, because the released functions that need it can't gain a parameter.
// Disks and clocks are not here: a data directory is a flag, and testing/synctest replaces the time.
package machine

import (
	"context"
	"io"
	"net"
	"os"
)

// A Machine replaces the operating system if it has a Network. All its other fields must then be set, too.
type Machine struct {
	Network Network
	Name    string
	Env     map[string]string
	Log     io.Writer
	Kill    func() // ends the program as a crash would
	Memory  int64  // bytes of memory that a program may use; may be 0 for no limit

	statedMemory int64 // see WithMemoryLimit
}

// A Network carries the TCP connections of one Machine.
type Network interface {
	Listen(addr string) (net.Listener, error)
	DialContext(ctx context.Context, network, addr string) (net.Conn, error)
}

type contextKey struct{}

// With returns a context for code that runs on m.
func With(ctx context.Context, m Machine) context.Context {
	return context.WithValue(ctx, contextKey{}, m)
}

// Of returns the Machine of a context, which is the operating system unless With has set another.
func Of(ctx context.Context) Machine {
	m, _ := ctx.Value(contextKey{}).(Machine)
	return m
}

// IsOS reports whether m is the operating system. Only then does a program have its process to itself, and may catch
// signals or tune the runtime.
func (m Machine) IsOS() bool { return m.Network == nil }

// Listen listens on a TCP address.
func (m Machine) Listen(addr string) (net.Listener, error) {
	if m.IsOS() {
		return net.Listen("tcp", addr)
	}
	return m.Network.Listen(addr)
}

// Dial connects as d would. Of its settings, a Network only keeps the timeout.
func (m Machine) Dial(ctx context.Context, d *net.Dialer, network, addr string) (net.Conn, error) {
	if m.IsOS() {
		return d.DialContext(ctx, network, addr)
	} else if d.Timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, d.Timeout)
		defer cancel()
	}
	return m.Network.DialContext(ctx, network, addr)
}

// Hostname returns the name of the machine.
func (m Machine) Hostname() (string, error) {
	if m.IsOS() {
		return os.Hostname()
	}
	return m.Name, nil
}

// Getenv returns a variable of the environment, or "" if it isn't set.
func (m Machine) Getenv(name string) string {
	if m.IsOS() {
		return os.Getenv(name)
	}
	return m.Env[name]
}

// Stderr returns where the program logs.
func (m Machine) Stderr() io.Writer {
	if m.IsOS() {
		return os.Stderr
	}
	return m.Log
}
