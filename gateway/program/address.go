package program

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"ringkv/hashring/base/machine"
	"ringkv/hashring/base/poll"
)

const (
	addressCheckEvery = 2 * time.Second
	// addressGrace is how long the registered address may be missing, as while an interface is restarted.
	addressGrace = 10 * time.Second
)

// watchAddress ends the program if the machine has replaced the address that it has registered. Its supervisor then
// starts it at the new one. If -advertise or -addr names the address, only a node ends, and only if the machine has had
// that address: a gateway may stand by for a floating address, and one behind NAT is never the machine's.
func (p *Program) watchAddress(ctx context.Context) error {
	registered, err := netip.ParseAddrPort(p.advertised)
	listening, isTCP := p.Listener.Addr().(*net.TCPAddr)
	switch {
	case err != nil || !isTCP:
		return nil
	case p.Advertise == "" && listening.IP.IsUnspecified():
		return awaitNewAddress(ctx, registered.Addr(), machine.UpAddresses)
	case !p.isNode || registered.Addr().IsLoopback():
		return nil
	}
	return awaitLossOfNamedAddress(ctx, registered.Addr(), machine.UpAddresses)
}

// awaitLossOfNamedAddress is awaitNewAddress for an address that a flag names. It returns nil at once unless the host
// has that address.
func awaitLossOfNamedAddress(ctx context.Context, named netip.Addr, list func() ([]machine.Address, error)) error {
	addrs, _ := list() // after an error, the address isn't known to be the host's
	if !slices.ContainsFunc(addrs, func(a machine.Address) bool { return a.IP == named }) {
		return nil
	}
	if err := awaitNewAddress(ctx, named, list); err != nil {
		return fmt.Errorf("%w. First correct -advertise or -addr, which names the old address", err)
	}
	return nil
}

// awaitNewAddress returns an error once the host has lacked the registered address for addressGrace, and has a
// replacement: an address that it has gained since, or one on the same interface, as when the new address is added
// first. Without a replacement, a restart would register the address of some bridge, or loopback, and stay there.
func awaitNewAddress(ctx context.Context, registered netip.Addr, list func() ([]machine.Address, error)) error {
	var before []machine.Address // the host's addresses when it last had the registered one
	var own machine.Address
	for seen := time.Now(); ctx.Err() == nil; poll.Pause(ctx, addressCheckEvery) {
		addrs, err := list()
		if err != nil { // the next check tries again
			continue
		}
		if i := slices.IndexFunc(addrs, func(a machine.Address) bool { return a.IP == registered }); i >= 0 {
			seen, before, own = time.Now(), addrs, addrs[i]
			continue
		}
		i := slices.IndexFunc(addrs, func(a machine.Address) bool {
			return a.IP.IsGlobalUnicast() && a.IP.Is4() == registered.Is4() &&
				(a.Interface == own.Interface || !slices.Contains(before, a))
		})
		if i >= 0 && time.Since(seen) >= addressGrace {
			return fmt.Errorf("this machine's address has changed from %s to %s: restart this node or gateway, so "+
				"that it registers the new one", registered, addrs[i].IP)
		}
	}
	return nil
}
