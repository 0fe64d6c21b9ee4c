package wire

import (
	"net"
	"net/http"
	"time"
)

// This file has the versions of the protocol, and rejects programs that speak none of them. A program runs only beside
// its own release and the one before.

const (
	// Version is the newest version of the protocol that this program speaks, and OldestVersion that of the last release.
	Version       = 11
	OldestVersion = 11
	versions      = "11-11"

	// UpgradePaths says what to do about a program that speaks only versions below OldestVersion.
	UpgradePaths = "upgrade all nodes and gateways to 0.12 first, and install 0.12 on those that are past it. Or stop " +
		"them all, upgrade them, and start them again"

	// tooOldMemory is how long a rejected caller counts as running. It dials again every second.
	tooOldMemory = 5 * time.Second
)

// TooOld says that some programs speak only versions below OldestVersion.
func TooOld(programs string) string { return "a release before 0.12 runs on " + programs }

// TooOldNode is the Outage.Refusal of such a node.
var TooOldNode = TooOld("the node") + ": " + UpgradePaths

// A tooOldCaller is the latest program of this cluster that a Server has rejected for its version.
type tooOldCaller struct {
	problem string
	at      time.Time
}

// TooOldCaller returns "cause: what to do" while a program of this cluster keeps dialing with a version below
// OldestVersion, and otherwise "". Unlike a registration in Consul, a handshake proves that the program runs.
func (s *Server) TooOldCaller() string {
	if c := s.tooOld.Load(); c != nil && time.Since(c.at) < tooOldMemory {
		return c.problem
	}
	return ""
}

// refuseTooOld notes a caller for TooOldCaller, and returns its refusal.
func (s *Server) refuseTooOld(r *http.Request) *refusal {
	host, _, _ := net.SplitHostPort(r.RemoteAddr)
	problem := TooOld("a node or gateway at "+host) + ": " + UpgradePaths
	if s.TooOldCaller() == "" {
		s.opts.Logger.Warn("rejected a program of an unsupported release", "error", problem)
	}
	s.tooOld.Store(&tooOldCaller{problem, time.Now()})
	return newRefusal(http.StatusUpgradeRequired, "%s: %s", TooOld("the caller"), UpgradePaths)
}
