package nodeclient

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/asof"
)

// A pipeListener accepts the connections of its dial, which work in fake time.
type pipeListener struct {
	conns  chan net.Conn
	dialed atomic.Int64
}

func (l *pipeListener) dial(context.Context, string) (net.Conn, error) {
	client, server := net.Pipe()
	l.dialed.Add(1)
	l.conns <- server
	return client, nil
}

func (l *pipeListener) Accept() (net.Conn, error) {
	if conn, isOpen := <-l.conns; isOpen {
		return conn, nil
	}
	return nil, net.ErrClosed
}

func (l *pipeListener) Close() error   { close(l.conns); return nil }
func (l *pipeListener) Addr() net.Addr { return &net.TCPAddr{} }

// serveInMemory starts a node that calls handle, and then sends an empty answer.
func serveInMemory(t *testing.T, handle func(*http.Request)) *pipeListener {
	answer, err := asof.EncodeAnswer(&asof.Answer{Same: true})
	if err != nil {
		t.Fatal(err)
	}
	listener := &pipeListener{conns: make(chan net.Conn)}
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		handle(r)
		_, _ = w.Write(answer) // the caller may have hung up
	})}
	go func() { _ = server.Serve(listener) }() // it ends with Close
	t.Cleanup(func() { _ = server.Close() })
	return listener
}

func queryOfKeys(n int) asof.Query {
	q, keys := asof.Query{Most: 1}, make([]string, n)
	for i := range keys {
		keys[i] = fmt.Sprintf("%04d%s", i, strings.Repeat("n", 100))
	}
	q.SetKeys(keys)
	return q
}

// A node of 0.13 takes only a GET, so no query that fits into a URL may be a POST.
func TestOnlyLongNamesGoInABody(t *testing.T) {
	for keys, method := range map[int]string{0: http.MethodGet, 70: http.MethodGet, 128: http.MethodPost} {
		synctest.Test(t, func(t *testing.T) {
			q := queryOfKeys(keys)
			node := serveInMemory(t, func(r *http.Request) {
				body, _ := io.ReadAll(r.Body)
				got, err := asof.ParseQuery(r.URL.RawQuery, body)
				if !reflect.DeepEqual(got, q) || err != nil || r.Method != method || len(r.URL.RawQuery) > 9000 {
					t.Errorf("%d names arrive as a %s of %d, with a query of %d bytes: %v", keys, r.Method, len(got.Keys()),
						len(r.URL.RawQuery), err)
				}
			})
			if _, err := New(node.dial).Past(t.Context(), placement.Member{Addr: "node:1"}, q); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestALateResponseKeepsItsConnection(t *testing.T) {
	const queries, patience = 5, 10 * time.Millisecond
	for name, tt := range map[string]struct {
		q           asof.Query
		takes       time.Duration
		connections int64
	}{
		"one key":           {asof.Query{Key: "k"}, drainTime / 2, 1},
		"many keys":         {queryOfKeys(128), drainTime / 2, 1},
		"a node that hangs": {asof.Query{Key: "k"}, 2 * drainTime, queries},
		"a whole prefix":    {asof.Query{Prefix: "app/"}, drainTime / 2, queries},
	} {
		synctest.Test(t, func(t *testing.T) {
			node := serveInMemory(t, func(r *http.Request) {
				_, _ = io.Copy(io.Discard, r.Body)
				time.Sleep(tt.takes)
			})
			client := New(node.dial)
			for range queries {
				ctx, cancel := context.WithTimeout(t.Context(), patience)
				began := time.Now()
				_, err := client.Past(ctx, placement.Member{Addr: "node:1"}, tt.q)
				cancel()
				if took := time.Since(began); !errors.Is(err, context.DeadlineExceeded) || took != patience {
					t.Errorf("%s: the query ends after %v with %v, want it to end with its context", name, took, err)
				}
				time.Sleep(2 * drainTime)
			}
			if got := node.dialed.Load(); got != tt.connections {
				t.Errorf("%s: %d queries have taken %d connections, want %d", name, queries, got, tt.connections)
			}
		})
	}
}
