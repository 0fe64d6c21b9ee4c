package coordinator

import (
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"ringkv/hashring/protocol/wire"
)

// This file remembers which folders the nodes have stopped. growth.go refuses new keys there.

const (
	maxKnownStops = 1024 // bounds stoppedFolders.known; beyond it, a stop is remembered as one of the top level
	maxOldFolders = 4096 // bounds stoppedFolders.oldFolders
	// stopTTL is how long a stop lasts that its node doesn't confirm, as while that node restarts.
	stopTTL = 10 * time.Minute
)

type nodeFolder struct{ node, folder string }

// A knownStop is what a node has last said about a folder.
type knownStop struct {
	wire.Stop
	node string
	at   time.Time
	// askedAt is when a write first went on without the node's answer, since the node last confirmed the stop.
	askedAt time.Time
}

// isOfTopLevel reports whether the stop is for the keys outside folders, and for new top-level folders.
func (s knownStop) isOfTopLevel() bool { return s.Folder == "" && !s.All }

// cannotSpare reports whether the stop surely applies to a key for which find has returned it. Only the node knows which
// subfolders it spares.
func (s knownStop) cannotSpare(key string) bool {
	return s.All || !strings.Contains(key[len(s.Folder):], "/")
}

// stoppedFolders has the stops that nodes have reported. It is safe for concurrent use.
type stoppedFolders struct {
	any atomic.Bool // known isn't empty

	mu    sync.RWMutex // guards the rest
	known map[nodeFolder]knownStop
	// oldFolders has top-level folders that are known to have keys, so that a stop of the top level costs them nothing.
	oldFolders map[string]bool
}

func topFolder(key string) string { return key[:strings.IndexByte(key, '/')+1] }

// note takes in a stop from a node's answer. One that has spared its key only confirms what is known.
func (s *stoppedFolders) note(node string, stop wire.Stop) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.known == nil {
		s.known = map[nodeFolder]knownStop{}
	}
	last, isKnown := s.known[nodeFolder{node, stop.Folder}]
	switch {
	case stop.Spared && !isKnown:
		return
	case stop.Spared:
		stop.Spared, stop.Locks = false, last.Locks
	case !isKnown && len(s.known) >= maxKnownStops:
		delete(s.oldFolders, topFolder(stop.Folder))
		stop = wire.Stop{Disk: stop.Disk}
	}
	s.known[nodeFolder{node, stop.Folder}] = knownStop{Stop: stop, node: node, at: time.Now()}
	s.any.Store(true)
}

// noteAsked sets askedAt, unless it is set or the node has confirmed the stop meanwhile.
func (s *stoppedFolders) noteAsked(stop knownStop) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if at := (nodeFolder{stop.node, stop.Folder}); s.known[at] == stop && stop.askedAt.IsZero() {
		stop.askedAt = time.Now()
		s.known[at] = stop
	}
}

// noteOldFolder remembers that the top-level folder of key has keys.
func (s *stoppedFolders) noteOldFolder(key string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.oldFolders == nil || len(s.oldFolders) >= maxOldFolders {
		s.oldFolders = map[string]bool{}
	}
	if folder := topFolder(key); folder != "" {
		s.oldFolders[strings.Clone(folder)] = true
	}
}

func (s *stoppedFolders) forget(stop knownStop) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.known, nodeFolder{stop.node, stop.Folder})
	s.any.Store(len(s.known) > 0)
}

// find returns a stop of the node that may apply to key: that of the innermost folder, or else one without a folder.
func (s *stoppedFolders) find(node, key string) (knownStop, bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for end := strings.LastIndexByte(key, '/'); end >= 0; end = strings.LastIndexByte(key[:end], '/') {
		if stop, has := s.known[nodeFolder{node, key[:end+1]}]; has {
			return stop, true
		}
	}
	stop, has := s.known[nodeFolder{node, ""}]
	return stop, has && (stop.All || !s.oldFolders[topFolder(key)])
}
