package wire

import (
	"encoding/hex"
	"io"
	"net"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/protocol/record"
)

// An upgrade runs the last release beside this one. So this file and testdata/version12.txt have the bytes that 0.13
// sends. Change none of them: other bytes need a new version of the protocol.

const (
	helloV12 = "GET /wire HTTP/1.1\r\nHost: a:1\r\nUser-Agent: ringkv\r\nConnection: Upgrade\r\n" +
		"Ringkv-Cluster: ringkv-node\r\nRingkv-Cluster-Id: p:1\r\nRingkv-Follows-Placement: true\r\n"
	helloLargeV12 = "Ringkv-Large: true\r\n"
	helloEndV12   = "Ringkv-Max-Value: 1048576\r\nRingkv-Node: n1\r\nRingkv-Replicas: 3\r\nRingkv-Role: node\r\n" +
		"Ringkv-Versions: 11-12\r\nUpgrade: ringkv\r\n\r\n"
	welcomeV12 = "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: ringkv\r\n" +
		"Ringkv-Versions: 12\r\nRingkv-Max-Value: 1048576\r\nRingkv-Cluster-Id: p:1\r\n\r\n"

	refusalV12 = "HTTP/1.1 421 Misdirected Request\r\nCache-Control: no-store\r\n" +
		"Connection: close\r\nContent-Type: application/problem+json\r\nRingkv-Versions: 11-12\r\n" +
		"Date: Sat, 01 Jan 2000 00:00:00 GMT\r\nContent-Length: 160\r\n\r\n" +
		`{"success":false,"error":"refused","title":"Not a connection for this node",` +
		`"status":421,"detail":"this is node n2, not n1","outcome":"none","retryable":false}` + "\n"
)

func handshakeV12(large bool) string {
	if large {
		return helloV12 + helloLargeV12 + helloEndV12
	}
	return helloV12 + helloEndV12
}

// withOwnRange replaces the range of versions that 0.13 offers. It is the only part of a handshake that may differ.
func withOwnRange(handshake string) string { return strings.Replace(handshake, "11-12", versions, 1) }

// recordedFrames returns the frames of version 12 by their names.
func recordedFrames(t *testing.T) map[string]string {
	t.Helper()
	text, err := os.ReadFile("testdata/version12.txt")
	if err != nil {
		t.Fatal(err)
	}
	frames := map[string]string{}
	for line := range strings.Lines(string(text)) {
		name, digits, _ := strings.Cut(strings.TrimSpace(line), " = ")
		frame, err := hex.DecodeString(digits)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		frames[name] = string(frame)
	}
	return frames
}

// expect reads as many bytes as want has, and compares them.
func expect(t *testing.T, conn net.Conn, want string) {
	t.Helper()
	got := make([]byte, len(want))
	if n, err := io.ReadFull(conn, got); string(got) != want || want == "" {
		t.Fatalf("read %q, %v, want %q", got[:n], err, want)
	}
}

func say(t *testing.T, conn net.Conn, what string) {
	t.Helper()
	if _, err := io.WriteString(conn, what); err != nil {
		t.Fatal(err)
	}
}

func TestAPoolSpeaksVersion12(t *testing.T) {
	frames := recordedFrames(t)
	for _, x := range exchangesV12 {
		t.Run(x.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newNetwork()
				listener := w.listen("a:1")
				p := w.startPool(t, PoolOptions{IsNode: true, ClusterID: func() string { return "p:1" },
					PlacedReplicas: func() int { return 3 }})
				to := make(chan Reply, 1)
				p.Send("n1", "a:1", &x.request, time.Now().Add(time.Minute), to)
				conn, _ := listener.Accept()
				defer conn.Close()
				expect(t, conn, withOwnRange(handshakeV12(x.isLarge())))
				say(t, conn, welcomeV12+frames["gate open"])
				expect(t, conn, frames[x.name+": request"])
				expect(t, conn, frames["ping"]) // since the response is late
				say(t, conn, frames["pong"]+x.heldNotice(frames)+frames[x.name+": response"])
				want := x.response
				want.Record.Key = x.request.Key
				if got := <-to; got.Err != nil || !reflect.DeepEqual(got.Response, want) {
					t.Errorf("got %+v, %v, want %+v", got.Response, got.Err, want)
				}
				say(t, conn, frames["leaving"])
				if n, err := conn.Read(make([]byte, 1)); err != io.EOF {
					t.Errorf("read %d bytes, %v once the node leaves, want the end", n, err)
				}
				if !p.opts.Gate.IsClosed() {
					t.Error("the open gate of the last release has opened this one")
				}
			})
		})
	}
}

// heldNotice returns the frame by which a scriptedNode says that it holds the request, or "".
func (x *exchange) heldNotice(frames map[string]string) string {
	if !x.request.Op.MayBeHeld() {
		return ""
	}
	return frames["held"]
}

// A scriptedNode expects one request, and responds to it.
type scriptedNode struct {
	t        *testing.T
	request  Request
	response Response
}

func (n scriptedNode) Handle(got *Request, respond func(Response)) {
	if got.Op.MayBeHeld() {
		got.NoteHeld()
	}
	got.receipt = nil
	if !reflect.DeepEqual(*got, n.request) {
		n.t.Errorf("the node got %+v, want %+v", *got, n.request)
	}
	respond(n.response)
}

func (n scriptedNode) Watch(got *Request, tell func()) (forget func()) {
	n.Handle(got, func(Response) { tell() })
	return func() {}
}

func TestAServerSpeaksVersion12(t *testing.T) {
	frames := recordedFrames(t)
	for _, x := range exchangesV12 {
		t.Run(x.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newNetwork()
				want := scriptedNode{t, x.request, x.response}
				want.request.Brief = !x.isLarge()
				n := w.startNode(t, "n1", "a:1", ServerOptions{Watcher: want,
					ClusterID: func() (string, bool) { return "p:1", true },
					Note:      func(note []byte) []byte { return append([]byte("re "), note...) }}, want)
				conn, err := w.dial(t.Context(), "a:1")
				if err != nil {
					t.Fatal(err)
				}
				defer conn.Close()
				say(t, conn, handshakeV12(x.isLarge()))
				expect(t, conn, welcomeV12+frames["gate open"])
				say(t, conn, frames[x.name+": request"])
				response := frames[x.name+": response"]
				if slices.Contains(markedV12, x.name) {
					response = string(responseFrame(nil, 1, &x.response))
				}
				expect(t, conn, x.heldNotice(frames)+response)
				say(t, conn, frames["ping with a note"])
				expect(t, conn, frames["pong with a note"])
				go n.Shutdown(t.Context())
				expect(t, conn, frames["leaving"])
			})
		})
	}
}

// After such a response, a gateway of 0.13 takes it that the node has stored nothing, and writes key by key.
// Its recursive delete fails before it has deleted a key.
func TestTheBatchesAndDeletionsOfVersion12AreRejected(t *testing.T) {
	frames := recordedFrames(t)
	synctest.Test(t, func(t *testing.T) {
		w := newNetwork()
		w.startNode(t, "n1", "a:1", ServerOptions{ClusterID: func() (string, bool) { return "p:1", true }}, never)
		conn, err := w.dial(t.Context(), "a:1")
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		say(t, conn, handshakeV12(false))
		expect(t, conn, welcomeV12+frames["gate open"])
		for _, name := range []string{"prepares", "conditional prepares", "accepts"} {
			say(t, conn, frames["batch of "+name+": request"])
			expect(t, conn, string(responseFrame(nil, 1, &Response{Status: BadRequest, Detail: errRetiredOp.Error()})))
		}
		say(t, conn, frames["announcement of a deletion: request"])
		expect(t, conn, string(responseFrame(nil, 1, &Response{Status: BadRequest, Detail: errRetiredDeletion.Error()})))
	})
}

func TestVersion12OfARefusal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newNetwork()
		w.startNode(t, "n2", "a:1", ServerOptions{}, never)
		conn, err := w.dial(t.Context(), "a:1")
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		say(t, conn, handshakeV12(false))
		expect(t, conn, withOwnRange(refusalV12))
	})
}

// A large value isn't copied into the batch with the others, but looks the same on the way.
func TestVersion12OfALargeValue(t *testing.T) {
	frames, value := recordedFrames(t), strings.Repeat("v", largeValue)
	got := requestFrame(nil, 1, &Request{Op: OpRepair, ReplicaSet: someSet, Key: "key",
		Record: record.Record{Version: record.Version{HLC: 1}, Value: []byte(value)}})
	if head := frames["a large write, without its value"]; string(got) != head+value {
		t.Errorf("the frame begins with %q, want %q", got[:len(head)], head)
	}
	got = responseFrame(nil, 1, &Response{Status: Large})
	if want := frames["the value is large"]; string(got) != want {
		t.Errorf("the response that a value is large comes as %q, want %q", got, want)
	}
}

// A flag of a later version announces something that this program can't read.
func TestVersion12HasNoOtherFlags(t *testing.T) {
	prepare := readOf("key")
	prepare.Op, prepare.Intent = OpPrepare, true
	request := requestFrame(nil, 1, prepare)[headerSize+1+idSize:]
	request[len(request)-1] |= 1 << 7 // among the flags of the intent
	err := decodeRequest(request, false, testMax, replicaSets{}, new(Request))
	if err == nil || !strings.Contains(err.Error(), "of the protocol lacks") {
		t.Errorf("a request with an unknown flag = %v, want what to do", err)
	}
}

func TestEachOperationAndFieldIsPinned(t *testing.T) {
	ops, isSet := map[Op]bool{}, map[string]bool{"wire.Request.Brief": true} // which isn't sent
	for _, ofVersion13 := range []string{"Request.Volatile", "Request.ValueFrom", "Request.Parts", "Response.Parts",
		"ListOptions.Deletions", "SlotReport.Deletions", "ListOptions.Snapshot", "SlotReport.Snapshot"} {
		isSet["wire."+ofVersion13] = true
	}
	for _, x := range exchangesV12 {
		ops[x.request.Op] = true
		noteFields(reflect.ValueOf(x.request), isSet)
		noteFields(reflect.ValueOf(x.response), isSet)
	}
	for op := OpRead; op <= lastOp; op++ {
		if !ops[op] && !op.isRetired() && !op.IsBatch() {
			t.Errorf("no exchange has the operation %d", op)
		}
	}
	for field, set := range isSet {
		if !set {
			t.Errorf("no exchange sets %s", field)
		}
	}
}

// noteFields notes all exported fields below v, and whether each has been seen with another value than zero.
func noteFields(v reflect.Value, isSet map[string]bool) {
	switch v.Kind() {
	case reflect.Pointer:
		noteFields(v.Elem(), isSet)
	case reflect.Slice:
		for i := range v.Len() {
			noteFields(v.Index(i), isSet)
		}
	case reflect.Struct:
		for field, value := range v.Fields() {
			if field.IsExported() {
				name := v.Type().String() + "." + field.Name
				isSet[name] = isSet[name] || !value.IsZero()
				noteFields(value, isSet)
			}
		}
	}
}
