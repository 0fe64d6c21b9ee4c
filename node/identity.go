package main

import (
	"errors"
	"fmt"
	"io/fs"

	"ringkv/gateway/callers"
	"ringkv/gateway/identity"
	"ringkv/node/store/disk"
)

// Files of the data directory by which nodes and gateways know each other after a restart.
const (
	keyName     = "tls.key"      // this node's own
	callersName = "callers.json" // those of the others
	callersMax  = 8 << 20        // bytes, for 130,000 keys: a gateway has a new one after each restart
)

// identify gives this node the key of its data directory. That gets one if access is controlled for
// the first time.
func (n *node) identify() error {
	if !n.Trust.On() || n.storage.dir == nil {
		return n.Identify(nil, nil)
	}
	d := n.storage.disk
	var own *identity.Identity
	text, err := disk.ReadFile(d, keyName, 64<<10)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		if own, err = identity.New(); err != nil {
			break
		}
		if text, err = own.Encode(); err == nil {
			err = disk.WriteFile(d, keyName, text)
		}
	case err == nil:
		own, err = identity.Parse(text)
	}
	if err != nil {
		return fmt.Errorf("this node's key in %s: %w; without the file, the node makes a new one",
			keyName, err)
	}
	return n.Identify(own, callersFile{d})
}

// callersFile is a callers.Memory in the data directory.
type callersFile struct{ disk disk.Disk }

var _ callers.Memory = callersFile{}

// Load implements callers.Memory.
func (f callersFile) Load() ([]byte, error) {
	text, err := disk.ReadFile(f.disk, callersName, callersMax)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return text, err
}

// Save implements callers.Memory.
func (f callersFile) Save(text []byte) error { return disk.WriteFile(f.disk, callersName, text) }
