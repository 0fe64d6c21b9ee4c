package wire

import (
	"errors"
	"fmt"
	"iter"

	"ringkv/hashring/protocol/record"
)

// This file has the members of OpPrepareBatch and OpAcceptBatch. A batch only shares a message: each part is an ordinary
// request with its own response, and nothing is atomic across keys.

const (
	// MaxParts is the largest number of requests in a batch.
	MaxParts = 256
	// MaxPartBytes bounds the keys and values in a batch, and the values in its response. A part whose value doesn't fit into
	// the response gets the status Large.
	MaxPartBytes = record.LargeValue
)

var (
	errBatchSize  = fmt.Errorf("a batch must have 1 to %d parts", MaxParts)
	errKeyOfBatch = errors.New("a batch names a key or a replica set outside its parts")
	errPartOp     = errors.New("a part of a batch has another operation")
)

// IsBatch reports whether requests of this op have Request.Parts.
func (op Op) IsBatch() bool { return op == OpPrepareBatch || op == OpAcceptBatch }

// ofParts returns the operation of the parts of a batch.
func (op Op) ofParts() Op {
	if op == OpPrepareBatch {
		return OpPrepare
	}
	return OpAccept
}

// Stops yields the Stop of the response, and those of its parts.
func (resp *Response) Stops() iter.Seq[Stop] {
	return func(yield func(Stop) bool) {
		if resp.Stop != nil && !yield(*resp.Stop) {
			return
		}
		for i := range resp.Parts {
			if stop := resp.Parts[i].Stop; stop != nil && !yield(*stop) {
				return
			}
		}
	}
}

func (req *Request) checkParts(maxValue int) error {
	if len(req.Parts) == 0 || len(req.Parts) > MaxParts {
		return errBatchSize
	}
	for _, part := range req.Parts {
		if part.Op != req.Op.ofParts() {
			return errPartOp
		}
		if err := part.check(maxValue); err != nil {
			return err
		}
	}
	return nil
}

// partCount has the number of parts. It is 0 after an error.
func (c *codec) partCount(n int) int {
	c.owned = false // copy the values, or one would keep the whole message in memory
	c.uint16(&n)
	if c.reading && n > MaxParts {
		c.fail(errBatchSize)
	}
	if c.err != nil {
		return 0
	}
	return n
}

func (c *codec) requestParts(req *Request) {
	n := c.partCount(len(req.Parts))
	if c.reading {
		all := make([]Request, n)
		req.Parts = make([]*Request, n)
		for i := range all {
			req.Parts[i] = &all[i]
		}
	}
	for _, part := range req.Parts {
		if c.reading && len(c.buf) > 0 && Op(c.buf[0]) != req.Op.ofParts() { // a nested batch could exhaust the stack
			c.fail(errPartOp)
		}
		c.request(part)
		c.valueInPlace()
	}
}

func (c *codec) responseParts(resp *Response) {
	n := c.partCount(len(resp.Parts))
	if c.reading {
		resp.Parts = make([]Response, n)
	}
	for i := range resp.Parts {
		if c.reading && len(c.buf) > 0 && Status(c.buf[0]&^statusBits) == okWithParts {
			c.fail(errMalformed)
		}
		c.response(&resp.Parts[i])
		c.valueInPlace()
	}
}
