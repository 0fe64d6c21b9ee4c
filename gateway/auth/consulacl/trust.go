package consulacl

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// Trust is the value of -trust: the clients that are exempt from authentication. The zero value is
// "any", under which every client may do everything. Every other value enables access control.
type Trust struct {
	on   bool
	auto bool
	text string // the flag as the user wrote it
	nets []netip.Prefix
}

var loopback = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8"),
	netip.MustParsePrefix("::1/128")}

// AutoTrust returns the flag's default, "auto".
func AutoTrust() Trust { return Trust{on: true, auto: true, text: "auto", nets: loopback} }

// String implements flag.Value.
func (t *Trust) String() string { return cmp.Or(t.text, "any") }

// Set implements flag.Value.
func (t *Trust) Set(text string) error {
	next := Trust{on: text != "any", text: text}
	if text == "any" || text == "none" {
		*t = next
		return nil
	}
	for part := range strings.SplitSeq(text, ",") {
		part = strings.TrimSpace(part)
		if part == "loopback" || part == "auto" {
			next.auto = next.auto || part == "auto"
			next.nets = append(next.nets, loopback...)
			continue
		}
		network, err := netip.ParsePrefix(part)
		if ip, noIP := netip.ParseAddr(part); noIP == nil && ip.Zone() == "" {
			network, err = netip.PrefixFrom(ip, ip.BitLen()), nil
		}
		switch {
		case part == "any" || part == "none":
			return fmt.Errorf("%s stands alone: leave out the rest", part)
		case err != nil:
			return errors.New("want any, none, or auto or loopback and networks, such as auto,10.0.0.0/8")
		case network.Addr().Is4In6(): // Has unmaps client addresses, so this could never match
			return fmt.Errorf("write %s as IPv4", part)
		}
		next.nets = append(next.nets, network)
	}
	*t = next
	return nil
}

// On reports whether access control is enabled.
func (t *Trust) On() bool { return t.on }

// Auto reports whether the list holds only if Consul has no ACLs. With ACLs, every client needs a token.
func (t *Trust) Auto() bool { return t.auto }

// WithACLs returns the value that is in effect if Consul has ACLs.
func (t *Trust) WithACLs() *Trust {
	if t.auto {
		return &Trust{on: true, text: "none"}
	}
	return t
}

// Has reports whether the list has the IP address from, which may include a port. A client there needs no token,
// except as Auto says.
func (t *Trust) Has(from string) bool {
	if !t.on {
		return true
	}
	caller, err := netip.ParseAddrPort(from)
	ip := caller.Addr()
	if err != nil {
		if ip, err = netip.ParseAddr(from); err != nil {
			return false
		}
	}
	ip = ip.Unmap().WithZone("")
	return slices.ContainsFunc(t.nets, func(network netip.Prefix) bool { return network.Contains(ip) })
}
