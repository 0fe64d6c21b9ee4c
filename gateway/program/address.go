package program

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"ringkv/hashring/poll"
)

const (
	addressCheckEvery = 2 * time.Second
	// addressGrace is how long the registered address may be missing, as while an interface is restarted.
	addressGrace = 10 * time.Second
)

// watchAddress ends the program if the machine has replaced the address that it has registered. Its supervisor then
// starts it at the new one. An address that -advertise or -addr names is left to the operator.
func (p *Program) watchAddress(ctx context.Context) error {
	registered, err := netip.ParseAddrPort(p.advertised)
	listening, isTCP := p.Listener.Addr().(*net.TCPAddr)
	if p.Advertise != "" || err != nil || !isTCP || !listening.IP.IsUnspecified() {
		return nil
	}
	return awaitNewAddress(ctx, registered.Addr(), hostAddresses)
}

// awaitNewAddress returns an error once the host has lacked the registered address for addressGrace, and has gained
// another one. Without a new address, a restart would register that of some bridge, or loopback, and stay there.
func awaitNewAddress(ctx context.Context, registered netip.Addr, list func() ([]netip.Addr, error)) error {
	var beside []netip.Addr // the host's addresses when it last had the registered one
	for seen := time.Now(); ctx.Err() == nil; poll.Pause(ctx, addressCheckEvery) {
		addrs, err := list()
		if err != nil { // the next check tries again
			continue
		}
		if slices.Contains(addrs, registered) {
			seen, beside = time.Now(), addrs
			continue
		}
		i := slices.IndexFunc(addrs, func(a netip.Addr) bool {
			return a.IsGlobalUnicast() && a.Is4() == registered.Is4() && !slices.Contains(beside, a)
		})
		if i >= 0 && time.Since(seen) >= addressGrace {
			return fmt.Errorf("this machine's address has changed from %s to %s: restart this node or gateway, so "+
				"that it registers the new one", registered, addrs[i])
		}
	}
	return nil
}

func hostAddresses() (addrs []netip.Addr, err error) {
	all, err := net.InterfaceAddrs()
	for _, a := range all {
		if prefix, err := netip.ParsePrefix(a.String()); err == nil {
			addrs = append(addrs, prefix.Addr())
		}
	}
	return addrs, err
}
