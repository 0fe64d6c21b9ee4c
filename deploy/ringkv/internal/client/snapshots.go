package client

// This file counts torn reads: exports that may be no snapshot, and so may show only a part of a transaction.

// unorderedHeader is httpapi.UnorderedHeader, whose package would link the HTTP server.
const unorderedHeader = "Ringkv-Unordered"

// TornReads returns the number of torn reads so far.
func (c *Client) TornReads() int64 { return c.tornReads.Load() }

// NoteTornRead counts a read that the caller has put together from several responses.
func (c *Client) NoteTornRead() { c.tornReads.Add(1) }
