package program

import (
	"context"
	"os"
	"strings"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"

	"ringkv/hashring/poll"
)

// This file tells systemd when a program with Type=notify has started: see sd_notify(3).

const (
	// clusterGrace is how long the start of a program waits for Consul and the nodes. They may be
	// down, or be started only once this start has ended, and the program needs no restart when they come.
	clusterGrace = 5 * time.Second
	// startCheckInterval is how often a program that doesn't serve keys yet looks again.
	startCheckInterval = 100 * time.Millisecond
)

// UnderSystemd reports whether systemd waits for this program's start.
func UnderSystemd() bool { return os.Getenv("NOTIFY_SOCKET") != "" }

// notifySystemd reports the program's start, if systemd waits for that. Call it once HTTP is served.
func (p *Program) notifySystemd(ctx context.Context) error {
	if !UnderSystemd() {
		return nil
	}
	err := reportStart(ctx, p.waits, func(state string) error {
		_, err := daemon.SdNotify(false, state)
		return err
	})
	if err != nil { // no reason to stop serving
		p.Log.Warn("can't tell systemd that this program has started: check NOTIFY_SOCKET", "error", err)
	}
	return nil
}

// waits returns why the program serves no keys yet, or the empty string if it does.
func (p *Program) waits() string {
	why := p.Source.Waits()
	if why == "" && p.IsUnknown() {
		return "waiting until Consul lists this program, since nodes refuse it before"
	}
	return why
}

// reportStart sends READY=1 as soon as waits returns the empty string, or else after clusterGrace. Until
// then, and also after the grace, it keeps the reason in the line that `systemctl status` shows.
func reportStart(ctx context.Context, waits func() string, send func(state string) error) error {
	began, sent := time.Now(), ""
	for ; ctx.Err() == nil; poll.Pause(ctx, startCheckInterval) {
		why := waits()
		state := "STATUS=" + strings.ReplaceAll(why, "\n", " ") // each line is an assignment
		if why == "" || time.Since(began) >= clusterGrace {
			state += "\n" + daemon.SdNotifyReady // systemd ignores a repetition
		}
		if state == sent {
			continue
		}
		if err := send(state); err != nil || why == "" {
			return err
		}
		sent = state
	}
	return nil
}
