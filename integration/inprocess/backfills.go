package inprocess

import (
	"context"
	"crypto/tls"
	"net/http/httptrace"
	"reflect"
	"runtime"

	"ringkv/hashring/protocol/nodeclient"
)

// StallBackfills holds the nodes' queries for history until the test calls resume. It stands for a large history.
func (c *Cluster) StallBackfills() (resume func()) {
	set := func(stall bool) {
		c.network.mu.Lock()
		defer c.network.mu.Unlock()
		c.network.backfillsStall = stall
		c.network.wakeLocked()
	}
	set(true)
	return func() { set(false) }
}

// traceBackfills returns a node's context, whose HTTP requests tell their connection whether they ask for history. The
// network can't see that in the bytes, which mutual TLS encrypts.
func traceBackfills(ctx context.Context) context.Context {
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) {
		transport := info.Conn
		if secure, ok := transport.(*tls.Conn); ok {
			transport = secure.NetConn()
		}
		if c, ok := transport.(*conn); ok {
			asksHistory := isCalledBy(historyQuery)
			c.host.mu.Lock()
			defer c.host.mu.Unlock()
			c.asksHistory = asksHistory
		}
	}})
}

var historyQuery = runtime.FuncForPC(reflect.ValueOf((*nodeclient.Client).Past).Pointer()).Name()

// isCalledBy reports whether a function is among the nearest callers.
func isCalledBy(function string) bool {
	var stack [24]uintptr
	frames := runtime.CallersFrames(stack[:runtime.Callers(2, stack[:])])
	for {
		frame, more := frames.Next()
		if frame.Function == function || !more {
			return frame.Function == function
		}
	}
}
