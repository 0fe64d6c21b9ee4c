package client

// This file counts torn reads: those that consist of several snapshots, and so may show only a part of a transaction.

// TornReads returns the number of torn reads so far.
func (c *Client) TornReads() int64 { return c.tornReads.Load() }

// NoteTornRead counts a read that the caller has put together from several responses.
func (c *Client) NoteTornRead() { c.tornReads.Add(1) }
