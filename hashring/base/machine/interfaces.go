package machine

import (
	"net"
	"net/netip"
)

// This file lists the addresses of this host. The choice of the address that a program registers, and the
// watch over that address, must agree on them, or the program would exit again after each restart.

// An Address is an IP address with the name of its network interface.
type Address struct {
	IP        netip.Addr
	Interface string
}

// UpAddresses returns the addresses of the interfaces that are up. One that is down keeps its addresses, out of reach.
func UpAddresses() ([]Address, error) {
	all, err := net.Interfaces()
	if err != nil {
		return nil, err
	}
	var up []Address
	for _, i := range all {
		if i.Flags&net.FlagUp == 0 {
			continue
		}
		addrs, err := i.Addrs()
		if err != nil {
			return nil, err
		}
		for _, a := range addrs {
			if prefix, err := netip.ParsePrefix(a.String()); err == nil {
				up = append(up, Address{prefix.Addr(), i.Name})
			}
		}
	}
	return up, nil
}
