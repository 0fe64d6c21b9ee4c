package program

import (
	"context"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/base/machine"
)

func TestAProgramEndsOnlyIfItsAddressWasReplaced(t *testing.T) {
	const plain = "lo=127.0.0.1 eth0=10.0.0.1 bridge=172.17.0.1"
	for _, tt := range []struct {
		name, before, during string
		lasts                time.Duration
		ends                 bool
	}{
		{"replaced", plain, "lo=127.0.0.1 bridge=172.17.0.1 eth0=10.0.0.2", time.Hour, true},
		{"replaced on another interface", plain, "lo=127.0.0.1 bridge=172.17.0.1 eth1=10.0.0.2", time.Hour, true},
		{"added, and then replaced", plain + " eth0=10.0.0.2", "bridge=172.17.0.1 eth0=10.0.0.2", time.Hour, true},
		{"replaced for a moment", plain, "lo=127.0.0.1 eth0=10.0.0.2", addressGrace / 2, false},
		{"one more", plain, plain + " eth0=10.0.0.2", time.Hour, false},
		{"offline", plain, "lo=127.0.0.1 bridge=172.17.0.1 eth0=169.254.0.1 eth0=2001:db8::1", time.Hour, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
			defer cancel()
			changes := time.Now().Add(time.Minute)
			err := awaitNewAddress(ctx, netip.MustParseAddr("10.0.0.1"), func() (addrs []machine.Address, _ error) {
				words := tt.before
				if since := time.Since(changes); since >= 0 && since < tt.lasts {
					words = tt.during
				}
				for word := range strings.FieldsSeq(words) {
					name, ip, _ := strings.Cut(word, "=")
					addrs = append(addrs, machine.Address{IP: netip.MustParseAddr(ip), Interface: name})
				}
				return addrs, nil
			})
			if (err != nil) != tt.ends || (err != nil && !strings.Contains(err.Error(), "from 10.0.0.1 to 10.0.0.2")) {
				t.Errorf("%s: %v, want an error that names both addresses: %v", tt.name, err, tt.ends)
			}
		})
	}
}

func TestANodeEndsIfTheMachineHasReplacedItsNamedAddress(t *testing.T) {
	for named, ends := range map[string]bool{"10.0.0.1": true, "203.0.113.1": false} { // the second is behind NAT
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
			defer cancel()
			began := time.Now()
			err := awaitLossOfNamedAddress(ctx, netip.MustParseAddr(named), func() ([]machine.Address, error) {
				ip := "10.0.0.1"
				if time.Since(began) > time.Minute {
					ip = "10.0.0.2"
				}
				return []machine.Address{{IP: netip.MustParseAddr(ip), Interface: "eth0"}}, nil
			})
			if (err != nil) != ends || (ends && !strings.Contains(err.Error(), "correct -advertise or -addr")) {
				t.Errorf("with the address %s: %v, want an error that names the flags: %v", named, err, ends)
			}
		})
	}
}
