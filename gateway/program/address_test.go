package program

import (
	"context"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestAProgramEndsOnlyIfItsAddressWasReplaced(t *testing.T) {
	const before = "127.0.0.1 10.0.0.1 172.17.0.1"
	for _, tt := range []struct {
		name, during string
		lasts        time.Duration
		ends         bool
	}{
		{"replaced", "127.0.0.1 172.17.0.1 10.0.0.2", time.Hour, true},
		{"replaced for a moment", "127.0.0.1 10.0.0.2", addressGrace / 2, false},
		{"one more", before + " 10.0.0.2", time.Hour, false},
		{"offline", "127.0.0.1 172.17.0.1 169.254.0.1 2001:db8::1", time.Hour, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
			defer cancel()
			changes := time.Now().Add(time.Minute)
			err := awaitNewAddress(ctx, netip.MustParseAddr("10.0.0.1"), func() (addrs []netip.Addr, _ error) {
				words := before
				if since := time.Since(changes); since >= 0 && since < tt.lasts {
					words = tt.during
				}
				for _, word := range strings.Fields(words) {
					addrs = append(addrs, netip.MustParseAddr(word))
				}
				return addrs, nil
			})
			if (err != nil) != tt.ends || err != nil && !strings.Contains(err.Error(), "from 10.0.0.1 to 10.0.0.2") {
				t.Errorf("%s: %v, want an error that names both addresses: %v", tt.name, err, tt.ends)
			}
		})
	}
}
