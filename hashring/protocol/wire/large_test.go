package wire

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/protocol/record"
)

// slowWithLarge answers no write of a large value, and says of a large answer that it is one.
type slowWithLarge struct{ value string }

func (s slowWithLarge) Handle(req *Request, respond func(Response)) {
	switch {
	case req.Op == OpWrite && len(req.Record.Value) >= len(s.value):
	case req.Op == OpRead && req.Key == "large" && req.Brief:
		respond(Response{Status: Large})
	case req.Op == OpRead && req.Key == "large":
		respond(Response{Status: OK, Record: record.Record{Version: record.Version{HLC: 1},
			Value: []byte(s.value)}})
	default:
		respond(Response{Status: OK})
	}
}

func TestLargeValuesHoldUpNoOthers(t *testing.T) {
	large := strings.Repeat("v", record.LargeValue+1)
	synctest.Test(t, func(t *testing.T) {
		w := newNetwork()
		w.startNode(t, "n1", "a:1", ServerOptions{}, slowWithLarge{large})
		p := w.startPool(t, PoolOptions{})
		slow := make(chan Reply, 1)
		p.Send("n1", "a:1", writeOf("large", large), time.Now().Add(time.Second), slow)
		time.Sleep(500 * time.Millisecond) // fake time
		began := time.Now()
		for _, req := range []*Request{writeOf("small", "v"), readOf("small")} {
			if got := ask(t, p, "n1", "a:1", req, time.Second); got.Response.Status != OK {
				t.Errorf("a small request: %+v", got)
			}
		}
		if took := time.Since(began); took > 0 {
			t.Errorf("small requests took %v behind a large one, want no time", took)
		}
		if p.Silent("n1") {
			t.Error("the node is silent because it is busy with a large value")
		}
		<-slow
		got := ask(t, p, "n1", "a:1", readOf("large"), time.Second)
		if string(got.Response.Record.Value) != large || got.Response.Record.Key != "large" {
			t.Errorf("the large value comes as %d bytes, %v", len(got.Response.Record.Value), got.Err)
		}
		if w.dialled() != 2 {
			t.Errorf("%d connections, want one more for what is large", w.dialled())
		}
	})
}

// The connection for large values is still used while the other one is idle.
func TestLargeValuesKeepTheirConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newNetwork()
		w.startNode(t, "n1", "a:1", ServerOptions{}, newMemory())
		p := w.startPool(t, PoolOptions{})
		ask(t, p, "n1", "a:1", readOf("small"), time.Second)
		for range 10 {
			time.Sleep(idleAfter / 2) // fake time
			large := writeOf("large", strings.Repeat("v", record.LargeValue+1))
			if got := ask(t, p, "n1", "a:1", large, time.Second); got.Err != nil {
				t.Error(got.Err)
			}
		}
		if w.dialled() != 2 {
			t.Errorf("dialled %d times, want once for each connection", w.dialled())
		}
	})
}

// However many bring large values, there is room for small ones.
func TestLargeValuesLeaveRoom(t *testing.T) {
	const value = record.LargeValue + 1
	synctest.Test(t, func(t *testing.T) {
		w, h := newNetwork(), newHeld()
		// The node raises MaxBytes to 6 values.
		w.startNode(t, "n1", "a:1", ServerOptions{MaxValue: value, MaxBytes: 1}, h)
		to := make(chan Reply, 7)
		for range 5 {
			p := w.startPool(t, PoolOptions{MaxValue: value})
			p.Send("n1", "a:1", writeOf("key", strings.Repeat("v", value)),
				time.Now().Add(time.Second), to)
		}
		synctest.Wait()
		if len(h.owed) != 4 || len(to) != 1 {
			t.Errorf("%d large values taken and %d refused, want 4 and 1", len(h.owed), len(to))
		}
		p := w.startPool(t, PoolOptions{MaxValue: value})
		p.Send("n1", "a:1", writeOf("key", "v"), time.Now().Add(time.Second), to)
		synctest.Wait()
		if len(h.owed) != 5 {
			t.Error("a small value was refused")
		}
	})
}

// What there is no room for is read over, and the connection goes on behind it.
func TestFrameWithoutRoom(t *testing.T) {
	stream := requestFrame(nil, 7, writeOf("key", strings.Repeat("v", 2*readBuffer)))
	stream = requestFrame(stream, 8, readOf("key"))
	frames := newFrameReader(bytes.NewReader(stream), 3*readBuffer)
	payload, _, err := frames.next(true)
	if err != nil || len(payload) != 1+idSize || payload[1] != 7 {
		t.Errorf("the large frame comes as %v, %v; want its id alone", payload, err)
	}
	if payload, _, err = frames.next(false); err != nil || payload[1] != 8 {
		t.Errorf("the next frame comes as %v, %v", payload, err)
	}
	stream[headerSize+1+idSize+100] ^= 1
	frames = newFrameReader(bytes.NewReader(stream), 3*readBuffer)
	if _, _, err := frames.next(true); !errors.Is(err, errFrameSum) {
		t.Errorf("a damaged frame: %v, want errFrameSum", err)
	}
}

// Long frames are read into pooled memory, which the next frame overwrites.
func TestAValueOutlivesItsFrame(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newNetwork()
		w.startNode(t, "n1", "a:1", ServerOptions{}, newMemory())
		p := w.startPool(t, PoolOptions{})
		for _, size := range []int{readBuffer / 2, readBuffer, pageFrame / 2, pageFrame} {
			values := map[byte][]byte{}
			for _, letter := range []byte("abc") {
				key := fmt.Sprint(size, letter)
				ask(t, p, "n1", "a:1", writeOf(key, strings.Repeat(string(letter), size)), time.Second)
				values[letter] = ask(t, p, "n1", "a:1", readOf(key), time.Second).Response.Record.Value
			}
			for letter, value := range values {
				if intact := bytes.Count(value, []byte{letter}); intact != size {
					t.Errorf("%d of the %d bytes of the value %q are intact", intact, size, letter)
				}
			}
		}
	})
}
