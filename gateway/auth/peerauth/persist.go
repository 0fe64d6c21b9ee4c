package peerauth

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
)

// A Memory persists the allowlist, so that nodes that were all killed can authenticate each other
// after the restart even while Consul is down.
type Memory interface {
	// Load returns what was saved last, nil if nothing ever was.
	Load() ([]byte, error)
	// Save durably replaces what was saved before.
	Save(text []byte) error
}

// savedAllowlist is the JSON document that Memory holds.
type savedAllowlist struct {
	Nodes    []string `json:"nodes"`
	Gateways []string `json:"gateways"`
}

// load restores the allowlist of an earlier run. If that fails, the next list from Consul replaces
// it.
func (c *Callers) load() {
	text, err := c.opt.Memory.Load()
	if err == nil && text == nil {
		return
	}
	var r savedAllowlist
	if err == nil {
		err = json.Unmarshal(text, &r)
	}
	if err != nil {
		c.opt.Log.Warn("can't read the saved allowlist of peer keys; waiting for Consul's list",
			"error", err)
		return
	}
	for _, key := range r.Gateways {
		c.allow(key, true)
	}
	for _, key := range r.Nodes {
		c.allow(key, false)
	}
	if c.known[c.opt.Own] != nil {
		close(c.ownListed)
	}
}

// save writes the allowlist to Memory.
func (c *Callers) save() error {
	r := savedAllowlist{Nodes: []string{}, Gateways: []string{}}
	c.mu.Lock()
	for _, key := range slices.Sorted(maps.Keys(c.known)) {
		if c.known[key].gateway {
			r.Gateways = append(r.Gateways, key)
		} else {
			r.Nodes = append(r.Nodes, key)
		}
	}
	c.mu.Unlock()
	text, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return fmt.Errorf("encode the allowlist of peer keys: %w", err)
	}
	return c.opt.Memory.Save(append(text, '\n'))
}
