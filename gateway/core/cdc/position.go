package cdc

import (
	"encoding/base64"
	"fmt"
	"strconv"
	"strings"
	"time"

	"ringkv/hashring/protocol/wire"
)

// This file has the time from which a catch-up reads history. That is ordered by timestamps, and Source.Margin covers a write
// that is in flight, or whose clock is behind. No margin covers all writes: packets, a paused gateway, a stalled disk or a
// node that alone has a write can delay it without a bound. The comparison of package stream finds those.

// A Position says what a client has. It means the same to every gateway. The zero Position stands for no keys.
type Position struct {
	// Since is the time up to which the client has all writes.
	Since time.Time
	// MissedSince, unless zero, replaces Since. Only cursors that release 0.12 has stored have it.
	MissedSince time.Time
	// After, unless empty, is the key at which a catch-up has stopped. For the keys up to there, AfterSince replaces Since.
	After      string
	AfterSince time.Time
}

// String returns the text that ParsePosition reads.
func (p Position) String() string {
	return fmt.Sprintf("%x-%x-%x-%s", millisOf(p.Since), millisOf(p.MissedSince), millisOf(p.AfterSince),
		base64.RawURLEncoding.EncodeToString([]byte(p.After)))
}

func millisOf(t time.Time) int64 { return max(t.UnixMilli(), 0) }

// ParsePosition reads the text of Position.String.
func ParsePosition(text string) (p Position, ok bool) {
	fields := strings.SplitN(text, "-", 4)
	if len(fields) < 4 {
		return Position{}, false
	}
	// After an error, the texts differ below.
	for i, t := range []*time.Time{&p.Since, &p.MissedSince, &p.AfterSince} {
		if millis, _ := strconv.ParseUint(fields[i], 16, 48); millis > 0 {
			*t = time.UnixMilli(int64(millis))
		}
	}
	after, _ := base64.RawURLEncoding.DecodeString(fields[3])
	p.After = string(after)
	return p, p.String() == text && len(after) <= wire.MaxKey
}

// earlier returns the earlier of two times, of which b counts only if it isn't zero.
func earlier(a, b time.Time) time.Time {
	if !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}
