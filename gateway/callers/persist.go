package callers

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"
)

// A Memory outlives the process. With it, nodes that were all killed know each other again, even
// without Consul.
type Memory interface {
	// Load returns what was saved last, nil if nothing ever was.
	Load() ([]byte, error)
	// Save makes text durable in place of the one before.
	Save(text []byte) error
}

// remembered is what Memory holds.
type remembered struct {
	Nodes      []string `json:"nodes"`
	Gateways   []string `json:"gateways"`
	WithoutKey bool     `json:"without_key"` // there are programs without one, too
}

// recall reads what an earlier run has saved. Without that, the next list from Consul has to do.
func (c *Callers) recall() {
	text, err := c.opt.Memory.Load()
	if err == nil && text == nil {
		return
	}
	var r remembered
	if err == nil {
		err = json.Unmarshal(text, &r)
	}
	if err != nil {
		c.opt.Log.Warn("can't read which programs may ask this node; Consul has to name them",
			"error", err)
		return
	}
	now := time.Now()
	for _, key := range r.Gateways {
		c.see(key, true, now)
	}
	for _, key := range r.Nodes {
		c.see(key, false, now)
	}
	if r.WithoutKey {
		c.see("", false, now)
	}
	c.counted, c.proven = true, len(r.Gateways) > 0
	if c.known[c.opt.Own] != nil {
		close(c.own)
	}
}

// remember saves what is known.
func (c *Callers) remember() error {
	r := remembered{Nodes: []string{}, Gateways: []string{}}
	c.mu.Lock()
	for _, key := range slices.Sorted(maps.Keys(c.known)) {
		switch {
		case key == "":
			r.WithoutKey = true
		case c.known[key].gateway:
			r.Gateways = append(r.Gateways, key)
		default:
			r.Nodes = append(r.Nodes, key)
		}
	}
	c.mu.Unlock()
	text, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return fmt.Errorf("encode the keys of the programs that may ask this node: %w", err)
	}
	return c.opt.Memory.Save(append(text, '\n'))
}
