package httpapi

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// A hangupCounter counts the reads of one byte that begin before their deadline.
type hangupCounter struct {
	net.Conn
	expired atomic.Bool
	reads   atomic.Int32
}

func (c *hangupCounter) SetReadDeadline(t time.Time) error {
	c.expired.Store(!t.IsZero() && t.Before(time.Now()))
	return c.Conn.SetReadDeadline(t)
}

func (c *hangupCounter) Read(b []byte) (int, error) {
	if len(b) == 1 && !c.expired.Load() {
		c.reads.Add(1)
	}
	return c.Conn.Read(b)
}

func TestOnlySlowRequestsLookForAHangup(t *testing.T) {
	inFakeTime(t, 1, 1, func(w *waitingTest) {
		client, server := net.Pipe()
		counter, responses := &hangupCounter{Conn: server}, bufio.NewReader(client)
		w.conns <- counter
		for i, tt := range []struct {
			takes time.Duration
			reads int32 // so far
		}{{time.Millisecond, 0}, {2 * hangupDelay, 1}, {time.Millisecond, 1}, {time.Millisecond, 1}} {
			began := time.Now()
			if _, err := io.WriteString(client, "GET /wait HTTP/1.1\r\nHost: x\r\n\r\n"); err != nil {
				t.Fatal(err)
			}
			time.Sleep(tt.takes)
			w.change <- struct{}{}
			resp, err := http.ReadResponse(responses, nil)
			if err != nil {
				t.Fatal(err)
			}
			if err := resp.Body.Close(); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			if reads, took := counter.reads.Load(), time.Since(began); reads != tt.reads || took != tt.takes {
				t.Errorf("request %d: %d reads after %v, want %d after %v", i, reads, took, tt.reads, tt.takes)
			}
		}
	})
}

// The last byte of a frame between nodes may come alone.
func TestAHijackedConnectionIsReadWithoutDelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, server := net.Pipe()
		c := &conn{Conn: server, of: newListener(nil, Capacity{Conns: 1, Files: 1})}
		c.sender = c.of.clients.Connect("")
		trackState(c, http.StateHijacked)
		go func() { _, _ = client.Write([]byte{1}) }()
		began := time.Now()
		if _, err := c.Read(make([]byte, 1)); err != nil || time.Since(began) != 0 {
			t.Errorf("Read = %v after %v", err, time.Since(began))
		}
	})
}
