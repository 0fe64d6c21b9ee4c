package exposure

import (
	"net/netip"
	"slices"
	"strings"

	"ringkv/gateway/auth/consulacl"
)

// This file summarizes a program's access settings, and carries them in its Consul registration.

// A Reach says how many clients a value of -trust exempts from tokens. A greater one is more open.
type Reach int

// The reaches.
const (
	Unknown  Reach = iota // the program doesn't say, or only that it isn't Off
	Narrow                // at most loopback, hosts and small subnets
	Networks              // a network larger than a /24, or than a /64 in IPv6
	All                   // a range larger than any private network, such as 0.0.0.0/0
	Off                   // -trust any: everybody
)

var reachNames = []string{Unknown: "unknown", Narrow: "narrow", Networks: "networks", All: "all", Off: "off"}

// Settings are what decides whom a node or gateway serves without a token.
type Settings struct {
	Reach Reach
	Auto  bool // Reach applies only while Consul has no ACLs
	// HasToken and NoToken say whether the program has a Consul ACL token. Both are false if it doesn't tell.
	HasToken, NoToken bool
}

// Of returns the Settings of a program with this -trust and this token of its own, which may be empty.
func Of(trust *consulacl.Trust, token string) Settings {
	return Settings{Reach: ReachOf(trust.String()), Auto: trust.Auto(), HasToken: token != "", NoToken: token == ""}
}

// ReachOf returns the Reach of a value of -trust.
func ReachOf(trust string) Reach {
	if trust == "any" {
		return Off
	}
	reach := Narrow
	for entry := range strings.SplitSeq(trust, ",") {
		if network, err := netip.ParsePrefix(strings.TrimSpace(entry)); err == nil { // the others are words and hosts
			reach = max(reach, reachOfNetwork(network.Masked()))
		}
	}
	return reach
}

func reachOfNetwork(network netip.Prefix) Reach {
	first, bits := network.Addr(), network.Bits()
	smallSubnet, largestSite := 24, 8
	if first.Is6() {
		smallSubnet, largestSite = 64, 16
	}
	isPrivateIPv6 := first.Is6() && (first.IsPrivate() || first.IsLinkLocalUnicast())
	switch {
	case bits >= smallSubnet, first.IsLoopback():
		return Narrow
	case bits >= largestSite, isPrivateIPv6:
		return Networks
	}
	return All
}

// effectiveReach returns the Reach that counts in a cluster with or without ACLs.
func (s Settings) effectiveReach(acls bool) Reach {
	switch {
	case acls && s.Auto:
		return Narrow
	case !acls && s.Reach == Networks: // without ACLs, that is the only way to serve other machines
		return Narrow
	}
	return s.Reach
}

// MetaKey is the member of a registration that has Settings.Meta.
const MetaKey = "access"

// Meta returns the Settings as a value for a registration, such as "networks,auto,token".
func (s Settings) Meta() string {
	words := []string{reachNames[s.Reach]}
	if s.Auto {
		words = append(words, "auto")
	}
	if s.HasToken {
		words = append(words, "token")
	}
	return strings.Join(words, ",")
}

// ParseMeta is the inverse of Settings.Meta. The Reach of any other text is Unknown.
func ParseMeta(text string) Settings {
	words := strings.Split(text, ",")
	reach := Reach(slices.Index(reachNames, words[0]))
	if reach <= Unknown {
		return Settings{}
	}
	hasToken := slices.Contains(words, "token")
	return Settings{Reach: reach, Auto: slices.Contains(words, "auto"), HasToken: hasToken, NoToken: !hasToken}
}
