package program

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"
	"unicode"

	"github.com/coreos/go-systemd/v22/daemon"

	"ringkv/hashring/base/poll"
)

// This file tells systemd when a program with Type=notify has started: see sd_notify(3).

const (
	// clusterGrace is how long the start of a program waits for Consul and the nodes. They may be
	// down, or be started only once this start has ended, and the program needs no restart when they come.
	clusterGrace = 5 * time.Second
	// startCheckInterval is how often a program that doesn't serve keys yet looks again.
	startCheckInterval = 100 * time.Millisecond
	// maxStatusRunes keeps a status within the 4,096 bytes that systemd accepts in a message.
	maxStatusRunes = 1000
)

// UnderSystemd reports whether systemd waits for this program's start.
func UnderSystemd() bool { return os.Getenv("NOTIFY_SOCKET") != "" }

// notifySystemd reports the program's start, if systemd waits for that. Call it once HTTP is served.
func (p *Program) notifySystemd(ctx context.Context) error {
	if !UnderSystemd() || !p.machine.IsOS() {
		return nil
	}
	if err := reportStart(ctx, p.waits, tellSystemd); err != nil { // no reason to stop serving
		p.Log.Warn("can't tell systemd that this process has started: check NOTIFY_SOCKET", "error", err)
	}
	return nil
}

// waits returns why the program serves no keys yet, or the empty string if it does.
func (p *Program) waits() string {
	why := p.Source.Waits()
	if why == "" && p.IsUnknown() {
		return "waiting until Consul lists this node or gateway, since nodes refuse it until then"
	}
	return why
}

// reportStart reports the program as ready as soon as waits returns the empty string, or else after clusterGrace.
// Until then, and also after the grace, it keeps the reason in the line that `systemctl status` shows.
func reportStart(ctx context.Context, waits func() string, tell func(startState) error) error {
	began, told := time.Now(), startState{}
	for ; ctx.Err() == nil; poll.Pause(ctx, startCheckInterval) {
		why := waits()
		state := startState{status: why, ready: why == "" || time.Since(began) >= clusterGrace}
		if state == told {
			continue
		}
		if err := tell(state); err != nil || why == "" {
			return err
		}
		told = state
	}
	return nil
}

// A startState is what systemd is told about a program's start.
type startState struct {
	status string // the line that `systemctl status` shows
	ready  bool   // the start has ended; systemd ignores a repetition
}

// tellSystemd sends a state to NOTIFY_SOCKET, if that is set. A status may quote any response, and systemd drops
// a message that it can't accept. So READY=1 is a message of its own.
func tellSystemd(state startState) error {
	line := strings.Join(strings.FieldsFunc(strings.ToValidUTF8(state.status, "?"), unicode.IsControl), " ")
	_, err := daemon.SdNotify(false, fmt.Sprintf("STATUS=%.*s", maxStatusRunes, line))
	if err == nil && state.ready {
		_, err = daemon.SdNotify(false, daemon.SdNotifyReady)
	}
	return err
}
