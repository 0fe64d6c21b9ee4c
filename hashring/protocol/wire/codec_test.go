package wire

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"math"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/lineage"
	"ringkv/hashring/protocol/record"
)

const testMax = 4096 // bytes of a value

// frameBody returns the body of the one frame in b, behind kind and id.
func frameBody(t testing.TB, b []byte, want kind, id uint64) []byte {
	t.Helper()
	payload, _, err := newFrameReader(bytes.NewReader(b), testMax+overhead).next(false)
	if err != nil {
		t.Fatal(err)
	}
	if kind(payload[0]) != want || binary.LittleEndian.Uint64(payload[1:]) != id {
		t.Fatalf("frame begins with % x, want kind %d and id %d", payload[:9], want, id)
	}
	return payload[1+idSize:]
}

func randomBytes(r *rand.Rand, most int) []byte {
	b := make([]byte, r.IntN(most+1))
	for i := range b {
		b[i] = byte(r.Uint32())
	}
	return b
}

func randomConfig(r *rand.Rand) *placement.ReplicaSet {
	c := &placement.ReplicaSet{Epoch: r.Uint64(), Nodes: make([]string, r.IntN(MaxReplicas+1))}
	for i := range c.Nodes {
		c.Nodes[i] = string(randomBytes(r, MaxNodeID))
	}
	return c
}

func randomVersion(r *rand.Rand) record.Version {
	return record.Version{HLC: 1 + r.Uint64N(1<<40), Writer: r.Uint64()}
}

func randomRecord(r *rand.Rand, key string) record.Record {
	rec := record.Record{Key: key, Version: randomVersion(r), Deleted: r.IntN(2) == 0,
		Derived: r.IntN(2) == 0, Type: string(randomBytes(r, MaxType)), Value: append([]byte{},
			randomBytes(r, testMax)...)}
	if r.IntN(2) == 0 {
		rec.Origin = randomVersion(r)
	}
	if r.IntN(2) == 0 {
		rec.Ballot = randomVersion(r)
	}
	if r.IntN(2) == 0 {
		rec.Flags = 1 + r.Uint64N(1<<64-1)
	}
	if r.IntN(2) == 0 {
		rec.Expires = r.Int64()
	}
	if r.IntN(3) == 0 {
		rec.Created = r.Uint64()
	}
	if r.IntN(2) == 0 {
		rec.Lock = &record.Lock{Session: string(randomBytes(r, record.MaxSession)), Index: r.Uint64(),
			Delete: r.IntN(2) == 0, Delay: time.Duration(r.Int64()), Until: r.Int64()}
		if r.IntN(2) == 0 {
			rec.Lock.Pending = randomVersion(r)
		}
	}
	return rec
}

func randomParent(r *rand.Rand) *lineage.Parent {
	if r.IntN(2) == 0 {
		return nil
	}
	return &lineage.Parent{Version: randomVersion(r), Derived: r.IntN(2) == 0}
}

// randomParts returns a batch that fits into a frame of these tests.
func randomParts(r *rand.Rand, op Op) []*Request {
	parts := make([]*Request, 1+r.IntN(4))
	for i := range parts {
		p := &Request{Op: op.ofParts(), ReplicaSet: someSet, Key: "k" + string(randomBytes(r, 100)), Base: randomVersion(r)}
		if op == OpAcceptBatch {
			p.Record, p.Parent = randomRecord(r, p.Key), randomParent(r)
			p.Record.Value = randomBytes(r, 1000)
		} else if r.IntN(2) == 0 {
			p.Ballot, p.Volatile, p.ValueFrom = randomVersion(r), true, uint8(r.IntN(3))
		}
		parts[i] = p
	}
	return parts
}

func TestRequestRoundTrip(t *testing.T) {
	r, known := rand.New(rand.NewPCG(1, 2)), make(replicaSets)
	for range 2000 {
		want := Request{Op: OpRead + Op(r.IntN(int(lastOp))), ReplicaSet: randomConfig(r),
			Key: "k" + string(randomBytes(r, MaxKey-1)), HeadOnly: r.IntN(2) == 0}
		if want.Op.isRetired() {
			continue
		}
		if want.Op.ofSlotOnly() {
			want.Key, want.Slot, want.After = "", r.IntN(1<<16), string(randomBytes(r, MaxKey))
		}
		switch want.Op {
		case OpList:
			want.After, want.Limit, want.Generation = string(randomBytes(r, MaxKey)),
				1+r.IntN(MaxList), r.Uint64()
			if r.IntN(2) == 0 {
				want.List = ListOptions{Separator: string(randomBytes(r, MaxKey)), ShortPage: r.IntN(2) == 0,
					Follow: r.IntN(2) == 0, DiskState: r.IntN(2) == 0, Since: Cursor{r.Uint64(), r.Uint64()},
					Hold: time.Duration(r.Int64()), SumBefore: record.Version{HLC: r.Uint64N(2)},
					UpTo: string(randomBytes(r, MaxKey*r.IntN(2))), Compare: NodeSet(randomBytes(r, 16*r.IntN(2)))}
			}
		case OpWatch:
			want.Prefix, want.Generation = r.IntN(2) == 0, r.Uint64N(3)
		case OpRead:
			if r.IntN(2) == 0 {
				want.Ballot = randomVersion(r)
			}
		case OpFence, OpCollect, OpTrace:
			want.Ballot = randomVersion(r)
		case OpPrepare:
			want.Ballot, want.Base, want.Intent = randomVersion(r), randomVersion(r), r.IntN(2) == 0
			want.Locking, want.Transaction = want.Intent && r.IntN(2) == 0, want.Intent && r.IntN(2) == 0
		case OpVoid:
			want.Ballot, want.Base = randomVersion(r), randomVersion(r)
		case OpWrite, OpWriteBack, OpAccept, OpRepair, OpAmend:
			want.Record, want.Base = randomRecord(r, want.Key), randomVersion(r)
		}
		if want.Op == OpAccept {
			want.Parent = randomParent(r)
		}
		if want.Op == OpScan {
			want.After = string(randomBytes(r, MaxKey))
			want.Scan = &Scan{Slots: r.Perm(1 + r.IntN(16)), UpTo: string(randomBytes(r, MaxKey)), Outline: r.IntN(2) == 0}
		}
		if want.Op == OpFeeds {
			want.Poll = &Poll{Feeds: []Cursor{{r.Uint64(), r.Uint64()}}}
		}
		if want.Op == OpCopy {
			for range 1 + r.IntN(MaxPage) {
				want.Keys = append(want.Keys, "k"+string(randomBytes(r, 8)))
			}
		}
		if want.Op.IsBatch() {
			want.Key, want.ReplicaSet, want.Parts = "", nil, randomParts(r, want.Op)
		}
		want.AskedFirst = r.IntN(2) == 0
		if err := want.check(testMax); err != nil {
			t.Fatal(err)
		}
		id := r.Uint64()
		var got Request
		if err := decodeRequest(frameBody(t, requestFrame(nil, id, &want), kindRequest, id), false,
			testMax, known, &got); err != nil {
			t.Fatal(err)
		}
		if !reflect.DeepEqual(got, want) {
			t.Fatalf("decoded %+v, want %+v", got, want)
		}
	}
}

func TestResponseRoundTrip(t *testing.T) {
	r, known := rand.New(rand.NewPCG(3, 4)), make(replicaSets)
	for range 2000 {
		want := Response{Status: OK + Status(r.IntN(10)), Accepted: r.IntN(2) == 0,
			Collected: r.IntN(2) == 0, CaughtUp: r.IntN(2) == 0, EverHeld: Held(r.IntN(3)),
			Detail: strings.Repeat("ä", r.IntN(MaxDetail/2))}
		want.InTransaction = want.EverHeld == HeldUnknown && r.IntN(2) == 0 // of reads, and that of writes
		if r.IntN(2) == 0 {
			want.ReplicaSet = randomConfig(r)
		}
		if r.IntN(2) == 0 {
			want.Record = randomRecord(r, "")
		}
		if r.IntN(2) == 0 {
			want.Version = randomVersion(r)
		}
		if r.IntN(2) == 0 {
			want.Report = &SlotReport{Node: "n1", Promised: []*placement.ReplicaSet{},
				Cursor: Cursor{r.Uint64(), r.Uint64()}, Epoch: r.Uint64(), DiskFull: r.IntN(2) == 0}
		}
		if want.DiskFull = r.IntN(2) == 0; want.Report != nil && r.IntN(2) == 0 {
			want.Report.Condition = &Condition{Room: placement.Room{Used: r.Int64(), Free: r.Int64()},
				DiskSize: r.Int64(), SyncTime: time.Duration(r.Int64()), Horizon: time.UnixMicro(r.Int64N(1 << 52)),
				Behind: r.Perm(1 + r.IntN(9)), Unreachable: []string{"a"}, Known: []string{"a/1", "b/1"}}
		}
		if r.IntN(2) == 0 {
			want.Stop = &Stop{Folder: "a/", All: r.IntN(2) == 0, Disk: r.IntN(2) == 0, Locks: r.IntN(2) == 0,
				Spared: r.IntN(2) == 0}
		}
		if want.Report != nil && want.Report.Condition == nil && r.IntN(2) == 0 {
			want.Report.Ranges = []Range{{Last: "k", Records: r.IntN(MaxList), Bytes: r.Int64(), Omitted: r.Int64()}, {}}
		}
		for range r.IntN(3) {
			part := Response{Status: OK + Status(r.IntN(10)), Record: randomRecord(r, ""), Stop: want.Stop, Accepted: r.IntN(2) == 0}
			part.Record.Value = randomBytes(r, 1000)
			want.Status, want.Parts = OK, append(want.Parts, part)
		}
		if want.Stop != nil && want.Report != nil && want.Report.Condition != nil {
			want.Report.Condition.Growth = &Growth{Memory: placement.Room{Used: r.Int64(), Free: -r.Int64()},
				Stops: []Stop{*want.Stop}, Deleted: r.Int64N(3)}
		}
		if want.Report != nil && r.IntN(2) == 0 {
			traced := &lineage.Report{Complete: r.IntN(2) == 0, Floor: randomVersion(r)}
			for range r.IntN(4) {
				traced.Links = append(traced.Links,
					lineage.Link{Version: randomVersion(r), Parent: randomParent(r), Accepted: r.IntN(2) == 0})
			}
			want.Report.Ceiling, want.Report.Lineage = randomVersion(r), traced
		}
		id := r.Uint64()
		var got Response
		if err := decodeResponse(frameBody(t, responseFrame(nil, id, &want), kindResponse, id),
			false, testMax, known, &got); err != nil {
			t.Fatal(err)
		}
		if !reflect.DeepEqual(got, want) {
			t.Fatalf("decoded %+v, want %+v", got, want)
		}
	}
}

func TestDecodedValueOutlivesTheBuffer(t *testing.T) {
	body := requestFrame(nil, 1, writeOf("key", "value"))[headerSize+1+idSize:]
	var got Request
	if err := decodeRequest(body, false, testMax, make(replicaSets), &got); err != nil {
		t.Fatal(err)
	}
	clear(body)
	if got.Key != "key" || string(got.Record.Value) != "value" || got.Record.Type != "text/plain" ||
		got.ReplicaSet.Nodes[0] != "n1" {
		t.Errorf("decoded %+v changed with the buffer", got)
	}
}

func TestKnownConfigsAreShared(t *testing.T) {
	known := make(replicaSets)
	body := requestFrame(nil, 1, readOf("key"))[headerSize+1+idSize:]
	var first, second Request
	for _, req := range []*Request{&first, &second} {
		if err := decodeRequest(body, false, testMax, known, req); err != nil {
			t.Fatal(err)
		}
	}
	if first.ReplicaSet != second.ReplicaSet || !first.ReplicaSet.Equal(someSet) {
		t.Errorf("replica sets %p %v and %p, want one that equals %v",
			first.ReplicaSet, first.ReplicaSet, second.ReplicaSet, someSet)
	}
	var req Request
	allocs := testing.AllocsPerRun(100, func() {
		if err := decodeRequest(body, false, testMax, known, &req); err != nil {
			t.Error(err)
		}
	})
	if allocs != 1 {
		t.Errorf("decoding a read with a known replica set allocates %v times, want 1, the key", allocs)
	}
}

func TestKnownReplicaSetsAreBounded(t *testing.T) {
	known := make(replicaSets)
	for i := range 3 * maxReplicaSets {
		req := readOf("key")
		req.ReplicaSet = &placement.ReplicaSet{Epoch: uint64(i)}
		body := requestFrame(nil, 1, req)[headerSize+1+idSize:]
		if err := decodeRequest(body, false, testMax, known, new(Request)); err != nil {
			t.Fatal(err)
		}
	}
	if len(known) > maxReplicaSets {
		t.Errorf("%d replica sets are kept, want at most %d", len(known), maxReplicaSets)
	}
}

func TestDecodeRefuses(t *testing.T) {
	nodes := make([]string, MaxReplicas+1)
	write := func(change func(*Request)) *Request {
		req := writeOf("key", "value")
		change(req)
		return req
	}
	batch := func(change func(*Request)) *Request {
		return &Request{Op: OpAcceptBatch, Parts: []*Request{write(func(r *Request) { r.Op = OpAccept; change(r) })}}
	}
	valid := batch(func(*Request) {}).Parts
	for name, c := range map[string]struct {
		req  *Request
		want error
	}{
		"no key":   {readOf(""), errKeyLength},
		"long key": {readOf(strings.Repeat("k", MaxKey+1)), errKeyLength},
		"long type": {write(func(r *Request) {
			r.Record.Type = strings.Repeat("t", MaxType+1)
		}), errTypeTooLong},
		"large value": {write(func(r *Request) {
			r.Record.Value = make([]byte, testMax+1)
		}), errValueTooLarge},
		"many nodes": {&Request{Op: OpRead, Key: "key",
			ReplicaSet: &placement.ReplicaSet{Nodes: nodes}}, errTooManyReplicas},
		"long node": {&Request{Op: OpRead, Key: "key",
			ReplicaSet: &placement.ReplicaSet{Nodes: []string{strings.Repeat("n",
				MaxNodeID+1)}}}, errNodeIDTooLong},
		"a key of a slot": {&Request{Op: OpStatus, Key: "key", ReplicaSet: someSet},
			errKeyOfSlot},
		"no keys": {&Request{Op: OpCopy, ReplicaSet: someSet}, errNoKeys},
		"too many keys": {&Request{Op: OpCopy, ReplicaSet: someSet,
			Keys: slices.Repeat([]string{"k"}, MaxPage+1)}, errTooManyKeys},
		"an empty key": {&Request{Op: OpCopy, ReplicaSet: someSet,
			Keys: []string{"k", ""}}, errKeyLength},
		"a long key of many": {&Request{Op: OpCopy, ReplicaSet: someSet,
			Keys: []string{strings.Repeat("k", MaxKey+1)}}, errKeyLength},
		"no replica set":      {&Request{Op: OpRead, Key: "key"}, errNoReplicaSet},
		"operation not known": {write(func(r *Request) { r.Op = 200 }), errUnknownOp},

		"an empty batch":               {&Request{Op: OpAcceptBatch}, errBatchSize},
		"a long batch":                 {&Request{Op: OpAcceptBatch, Parts: slices.Repeat(valid, MaxParts+1)}, errBatchSize},
		"a key beside a batch":         {&Request{Op: OpAcceptBatch, Parts: valid, Key: "key"}, errKeyOfBatch},
		"a replica set beside a batch": {&Request{Op: OpAcceptBatch, Parts: valid, ReplicaSet: someSet}, errKeyOfBatch},
		"a part without a key":         {batch(func(p *Request) { p.Key = "" }), errKeyLength},
		"a part without replicas":      {batch(func(p *Request) { p.ReplicaSet = nil }), errNoReplicaSet},
		"a part with many replicas": {batch(func(p *Request) { p.ReplicaSet = &placement.ReplicaSet{Nodes: nodes} }),
			errTooManyReplicas},
		"a part that only nodes may send": {batch(func(p *Request) { p.Op = OpRepair }), errPartOp},
		"a batch in a batch":              {batch(func(p *Request) { *p = Request{Op: OpAcceptBatch, Parts: valid} }), errPartOp},
		"a part with a large value": {batch(func(p *Request) { p.Record.Value = make([]byte, testMax+1) }),
			errValueTooLarge},
		"a volatile intent": {&Request{Op: OpPrepare, ReplicaSet: someSet, Key: "key", Intent: true, Volatile: true},
			errVolatileIntent},
		"a scan of no slot":              {&Request{Op: OpScan, Scan: &Scan{}}, errScan},
		"a scan of a slot past the last": {&Request{Op: OpScan, Scan: &Scan{Slots: []int{hashring.Slots}}}, errSlot},
		"a scan of a negative slot":      {&Request{Op: OpScan, Scan: &Scan{Slots: []int{-1}}}, errSlot},
	} {
		t.Run(name, func(t *testing.T) {
			body := requestFrame(nil, 1, c.req)[headerSize+1+idSize:]
			if err := decodeRequest(body, false, testMax, make(replicaSets),
				new(Request)); !errors.Is(err, c.want) {
				t.Errorf("decodeRequest = %v, want %v", err, c.want)
			}
			if c.want != errUnknownOp && !errors.Is(c.req.check(testMax), c.want) {
				t.Errorf("check = %v, want %v", c.req.check(testMax), c.want)
			}
		})
	}
	if readOf("key").check(0) != nil || write(func(r *Request) { r.Op = 0 }).check(testMax) == nil {
		t.Error("check must pass a plain read, and refuse op 0")
	}
}

func TestDecodeRefusesEveryCut(t *testing.T) {
	request := requestFrame(nil, 1, writeOf("key", "value"))[headerSize+1+idSize:]
	response := responseFrame(nil, 1,
		&Response{Status: OK, ReplicaSet: someSet, Record: writeOf("key", "value").Record,
			Version: record.Version{HLC: 1}, Detail: "d"})[headerSize+1+idSize:]
	for n := range len(request) {
		if decodeRequest(request[:n], false, testMax, make(replicaSets), new(Request)) == nil {
			t.Errorf("a request cut to %d of %d bytes is accepted", n, len(request))
		}
	}
	for n := range len(response) {
		if decodeResponse(response[:n], false, testMax, make(replicaSets), new(Response)) == nil {
			t.Errorf("a response cut to %d of %d bytes is accepted", n, len(response))
		}
	}
	fetch := requestFrame(nil, 1,
		&Request{Op: OpCopy, ReplicaSet: someSet,
			Keys: []string{"a", "bc"}})[headerSize+1+idSize:]
	for n := range len(fetch) {
		if decodeRequest(fetch[:n], false, testMax, make(replicaSets), new(Request)) == nil {
			t.Errorf("a fetch cut to %d of %d bytes is accepted", n, len(fetch))
		}
	}
	if decodeRequest(append(request, 0), false, testMax, make(replicaSets), new(Request)) == nil {
		t.Error("a request with a byte behind its end is accepted")
	}
	if decodeResponse(append(response, 0), false, testMax, make(replicaSets),
		new(Response)) == nil {
		t.Error("a response with a byte behind its end is accepted")
	}
}

func TestFrameErrors(t *testing.T) {
	good := requestFrame(nil, 1, readOf("key"))
	change := func(at int, to byte) []byte {
		b := bytes.Clone(good)
		b[at] = to
		return b
	}
	for name, c := range map[string]struct {
		stream []byte
		want   error
	}{
		"end":           {nil, io.EOF},
		"cut header":    {good[:5], io.ErrUnexpectedEOF},
		"cut payload":   {good[:len(good)-1], io.ErrUnexpectedEOF},
		"length 0":      {make([]byte, 16), errFrameLength},
		"length 4 GiB":  {change(3, 255), errFrameLength},
		"wrong sum":     {change(4, good[4]+1), errFrameSum},
		"wrong payload": {change(20, good[20]+1), errFrameSum},
	} {
		if _, _, err := newFrameReader(bytes.NewReader(c.stream),
			testMax+overhead).next(false); !errors.Is(err, c.want) {
			t.Errorf("%s: next = %v, want %v", name, err, c.want)
		}
	}
}

func TestFramesOfAnySize(t *testing.T) {
	var stream []byte
	sizes := []int{0, 1, 100, readBuffer - 200, readBuffer, 3 * readBuffer, 7}
	for i, size := range sizes {
		stream = requestFrame(stream, uint64(i), writeOf("key", strings.Repeat("v", size)))
	}
	frames := newFrameReader(bytes.NewReader(stream), 1<<20)
	for i, size := range sizes {
		payload, owned, err := frames.next(false)
		if err != nil {
			t.Fatal(err)
		}
		var req Request
		if err := decodeRequest(payload[1+idSize:], owned, 1<<20, make(replicaSets),
			&req); err != nil || len(req.Record.Value) != size {
			t.Errorf("frame %d holds %d bytes, error %v, want %d",
				i, len(req.Record.Value), err, size)
		}
	}
	if _, _, err := frames.next(false); err != io.EOF {
		t.Errorf("behind the last frame: %v, want EOF", err)
	}
}

func TestUnknownStatusLeavesItOpen(t *testing.T) {
	for _, status := range []Status{0, lastStatus + 1, stopBit - 1} {
		var got Response
		body := responseFrame(nil, 1,
			&Response{Status: status, Detail: "why"})[headerSize+1+idSize:]
		if err := decodeResponse(body, false, testMax, make(replicaSets), &got); err != nil ||
			got.Status != Failed || !strings.Contains(got.Detail, "why") {
			t.Errorf("status %d decodes as %+v, error %v, want Failed: it may have been stored",
				status, got, err)
		}
	}
}

// Whoever says both has said nothing: neither may be believed.
func TestContradictionAboutThePastIsNoAnswer(t *testing.T) {
	body := responseFrame(nil, 1,
		&Response{Status: Rejected, EverHeld: HeldNever})[headerSize+1+idSize:]
	body[1] |= 1 << 5 // as in an answer with HeldAccepted
	var got Response
	if err := decodeResponse(body, false, testMax, make(replicaSets), &got); err != nil ||
		got.EverHeld != HeldUnknown {
		t.Errorf("decoded %+v, error %v, want that nothing is known", got, err)
	}
}

func TestDetailIsCutBetweenCharacters(t *testing.T) {
	got := cutText(strings.Repeat("€", MaxDetail))
	if want := strings.Repeat("€", MaxDetail/3); got != want {
		t.Errorf("cutText leaves %d bytes, want %d", len(got), len(want))
	}
}

// FuzzFrame reads a stream that may hold anything, as each end would.
func FuzzFrame(f *testing.F) {
	f.Add(requestFrame(responseFrame(nil, 4, &Response{Status: Rejected, EverHeld: HeldNever}), 5,
		&Request{Op: OpWrite, ReplicaSet: someSet, Key: "k", AskedFirst: true}))
	f.Add(requestFrame(nil, 1, writeOf("key", "value")))
	var ping batch
	ping.signal(kindPing)
	f.Add(responseFrame(ping.buf, 2,
		&Response{Status: OldEpoch, ReplicaSet: someSet, Detail: "later"}))
	f.Add([]byte{1, 0, 0, 0})
	f.Add(requestFrame(nil, 1, &Request{Op: OpPrepare, ReplicaSet: someSet, Key: "k", Intent: true,
		Transaction: true}))
	f.Add(responseFrame(nil, 1, &Response{Status: OK, InTransaction: true,
		Record: record.Record{Version: record.Version{HLC: 8}}.WithPending(record.Version{HLC: 8, Writer: 1})}))
	f.Add(requestFrame(nil, 1, &Request{Op: OpCopy, ReplicaSet: someSet, Slot: 7,
		Keys: []string{"a", "b"}}))
	f.Add(requestFrame(nil, 1, &Request{Op: OpHandoff, ReplicaSet: someSet, Slot: 7,
		HeadOnly: true, Digest: 77}))
	f.Add(responseFrame(nil, 3, &Response{Status: OK, Report: somePulled()}))
	f.Add(requestFrame(nil, 1, &Request{Op: OpScan, After: "a", Scan: &Scan{Slots: []int{1, 7}, UpTo: "k", Outline: true}}))
	f.Add(responseFrame(nil, 1, &Response{Status: OK,
		Report: &SlotReport{Node: "n1", Ranges: []Range{{Last: "k", Records: 2, Bytes: 300, Omitted: 1 << 20}, {}}}}))
	for _, op := range []Op{OpPrepareBatch, OpAcceptBatch} {
		f.Add(requestFrame(nil, 1, &Request{Op: op, Parts: randomParts(rand.New(rand.NewPCG(1, 2)), op)}))
	}
	f.Add(responseFrame(nil, 1, &Response{Status: OK, Parts: []Response{{Status: Rejected}, {Status: OK, Record: fullRecord}}}))
	f.Fuzz(func(t *testing.T, stream []byte) {
		frames, known := newFrameReader(bytes.NewReader(stream), testMax+overhead), make(replicaSets)
		for {
			frames.more()
			payload, owned, err := frames.next(false)
			if err != nil {
				break
			}
			fuzzBody(t, payload[min(len(payload), 1+idSize):], owned, known)
		}
		fuzzBody(t, stream, false, known) // and behind a checksum that holds
	})
}

func fuzzBody(t *testing.T, body []byte, owned bool, known replicaSets) {
	var req Request
	if err := decodeRequest(body, owned, testMax, known, &req); err == nil {
		if err := req.check(testMax); err != nil {
			t.Errorf("decoded a request that can't be sent: %v", err)
		}
		again := requestFrame(nil, 1, &req)[headerSize+1+idSize:]
		var twice Request
		if err := decodeRequest(again, false, testMax, known, &twice); err != nil ||
			!reflect.DeepEqual(req, twice) {
			t.Errorf("%+v becomes %+v, error %v", req, twice, err)
		}
	}
	var resp Response
	if err := decodeResponse(body, owned, testMax, known, &resp); err == nil {
		if len(resp.Record.Value) > testMax || len(resp.Detail) > MaxDetail {
			t.Errorf("decoded %+v beyond the bounds", resp)
		}
		again := responseFrame(nil, 1, &resp)[headerSize+1+idSize:]
		var twice Response
		if err := decodeResponse(again, false, testMax, known, &twice); err != nil ||
			twice.EverHeld != resp.EverHeld || len(twice.Parts) != len(resp.Parts) {
			t.Errorf("%+v can't be decoded again, or is %+v then: %v", resp, twice, err)
		}
	}
}

// A count that is too high is refused before anything is allocated for the items.
func TestTooManyItemsCostNothing(t *testing.T) {
	var b batch
	b.request(1, &Request{Op: OpCopy, ReplicaSet: &placement.ReplicaSet{Nodes: []string{"a"}},
		Keys: make([]string, math.MaxUint16)})
	body := b.buf[headerSize+1+8:] // behind the kind and the id
	allocations := testing.AllocsPerRun(10, func() {
		err := decodeRequest(body, false, 1<<20, replicaSets{}, new(Request))
		if err != errTooManyKeys {
			t.Fatal(err)
		}
	})
	if allocations > 10 {
		t.Errorf("%v allocations for a request that is refused", allocations)
	}
}

// Nodes fill a page of a slot with MaxPage heads, whatever their locks.
func TestTheLongestHeadsFitIntoAPage(t *testing.T) {
	v := record.Version{HLC: 1}
	head := record.Record{Key: strings.Repeat("k", MaxKey), Version: v, Origin: v, Ballot: v,
		Lock: &record.Lock{Session: strings.Repeat("s", record.MaxSession), Pending: v}}
	page := &SlotReport{Records: slices.Repeat([]record.Record{head}, MaxPage)}
	if size := len(responseFrame(nil, 1, &Response{Status: OK, Report: page})); size > maxPage {
		t.Errorf("the page has %d bytes, and there is room for %d", size, maxPage)
	}
}
