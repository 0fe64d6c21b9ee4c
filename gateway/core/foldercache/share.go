package foldercache

import (
	"context"

	"ringkv/hashring/base/limits/clients"
)

// This file keeps one client from filling the cache. The keys of a folder that only one client has asked for count
// against that client's share. Beyond it, the folder finds no room, as if the cache were full.

// NoteClient notes that the client of ctx uses the folder. Read does that itself.
func (f *Folder) NoteClient(ctx context.Context) {
	client := clients.Of(ctx)
	if client == nil {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.firstClient == nil {
		f.firstClient = client
	}
	f.isShared = f.isShared || client != f.firstClient
}

// onlyClient returns the client that is charged with the folder's keys, or nil if none is.
func (f *Folder) onlyClient() *clients.Client {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.isShared {
		return nil
	}
	return f.firstClient
}

// fitsLocked reports whether there is room for n more bytes of a client, which may be nil.
func (c *Cache) fitsLocked(n int64, client *clients.Client) bool {
	free := c.maxBytes - c.used.Load() - n
	c.heldMu.Lock()
	defer c.heldMu.Unlock()
	return free >= 0 && (client == nil || !clients.ExceedsShare(c.held[client]+n, free))
}

// charge adds n bytes, which may be negative, to what is in use and to what a client holds. The client may be nil.
func (c *Cache) charge(n int64, client *clients.Client) {
	c.used.Add(n)
	if client == nil {
		return
	}
	c.heldMu.Lock()
	defer c.heldMu.Unlock()
	c.held[client] += n
	if c.held[client] == 0 {
		delete(c.held, client)
	}
}
