package client

import (
	"context"
	"encoding/json"
	"net/http"

	"ringkv/gateway/formats/capacity"
)

// This file has a command's part in a bulk job: see package capacity.

// CheckRoom returns an error for which IsFull holds if the nodes lack the room for a job. If they have it, BulkHeader
// marks the job's writes from then on, and Retry waits while the nodes are full.
//
// Nodes don't have the route, and a proxy may reject it. The job then goes on with ordinary writes.
func (c *Client) CheckRoom(ctx context.Context, need capacity.Need) error {
	c.fits.Store(false)
	body, _ := json.Marshal(need) // never fails for this type
	err := c.Call(ctx, Request{Method: http.MethodPost, Path: "/room", Body: body,
		Header: http.Header{"Content-Type": {"application/json"}}}, new(struct{}))
	c.fits.Store(err == nil)
	if f := FailureOf(err); f.Status/100 == 4 && !f.Transient {
		return nil
	}
	return err
}

// BulkHeader returns the header for the writes of a job. It is nil unless CheckRoom has found that the job fits.
func (c *Client) BulkHeader() http.Header {
	if !c.fits.Load() {
		return nil
	}
	return http.Header{capacity.BulkHeader: {"true"}}
}

// PauseBulk suspends the effect of CheckRoom until resume is called, so that a write fails at once if the nodes are full.
func (c *Client) PauseBulk() (resume func()) {
	fits := c.fits.Swap(false)
	return func() { c.fits.Store(fits) }
}

// IsFull reports whether a gateway has refused new keys for lack of room.
func IsFull(err error) bool {
	return FailureOf(err).Status == http.StatusInsufficientStorage
}

// awaitRoom calls write, and repeats that while full nodes refuse a job that fits.
func (c *Client) awaitRoom(ctx context.Context, write func() error) (err error) {
	capacity.Await(ctx, func() bool {
		err = write()
		waits := IsFull(err) && c.fits.Load()
		if waits && !c.hasWaited.Swap(true) {
			c.Console.Hint("waiting up to %v for the nodes to free the disk space and memory of deleted keys",
				capacity.Patience)
		}
		return waits
	})
	return err
}
