package wire

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/lineage"
	"ringkv/gateway/record"
)

// The requests are queued before the handshake has shown the node's version.
func TestANodeOfVersion10IsSentOnlyTheBatchesThatItKnows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		batchOf := func(op Op, deleted bool) *Request {
			rec := record.Record{Key: "k", Version: record.Version{HLC: 1}, Deleted: deleted}
			return &Request{Op: op, Proposals: []Proposal{{ReplicaSet: someSet, Record: rec}}}
		}
		w := newNetwork()
		listener := w.listen("a:1")
		p, to := w.startPool(t, PoolOptions{}), make(chan Reply, 3)
		known := batchOf(OpAcceptBatch, false)
		for _, req := range []*Request{batchOf(OpPrepareBatchIf, false), batchOf(OpAcceptBatch, true), known} {
			p.Send("n1", "a:1", req, time.Now().Add(time.Minute), to)
		}
		conn, _ := listener.Accept()
		defer conn.Close()
		expect(t, conn, strings.Replace(handshakeV3(false), "3-3", versions, 1))
		say(t, conn, strings.Replace(welcomeV3, headerVersions+": 3", headerVersions+": 10", 1))
		payload, _, err := newFrameReader(conn, frameLimit(testMax)).next(false)
		if want := frameBody(t, requestFrame(nil, 3, known), kindRequest, 3); err != nil || !bytes.HasSuffix(payload, want) {
			t.Errorf("the node is first sent % x, %v, want % x", payload, err, want)
		}
		for range 2 {
			if err := (<-to).Err; !errors.Is(err, ErrNotSent) || !errors.Is(err, ErrOlderNode) {
				t.Errorf("the request fails with %v", err)
			}
		}
	})
}

func TestVotesOnNewKeysHaveTheBytesOfVersion10(t *testing.T) {
	var c codec
	c.vote(&Vote{})
	c.vote(&Vote{Granted: true, Tombstone: lineage.Parent{Version: record.Version{HLC: 8, Writer: 9}, Derived: true}})
	if want := "\x00\x03\x01\x08\x00\x00\x00\x00\x00\x00\x00\x09\x00\x00\x00\x00\x00\x00\x00"; string(c.buf) != want {
		t.Errorf("the votes are % x, want % x", c.buf, want)
	}
}

func TestTheLongestVotesFitIntoAFrame(t *testing.T) {
	votes := slices.Repeat([]Vote{{Granted: true, Type: strings.Repeat("t", MaxType)}}, maxProposals)
	if size := len(responseFrame(nil, 1, &Response{Status: OK, Votes: votes})); size > frameLimit(1) {
		t.Errorf("the votes take %d bytes, and a frame has up to %d", size, frameLimit(1))
	}
	tooLong := &Response{Status: OK, Votes: []Vote{{Type: votes[0].Type + "t"}}}
	body := frameBody(t, responseFrame(nil, 1, tooLong), kindResponse, 1)
	if err := decodeResponse(body, false, testMax, replicaSets{}, new(Response)); !errors.Is(err, errTypeTooLong) {
		t.Errorf("a vote with too long a type is decoded with %v", err)
	}
}
