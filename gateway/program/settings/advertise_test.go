package settings

import "testing"

func TestALinkLocalAddressIsAdvertisedOnlyWithoutAnother(t *testing.T) {
	for _, tt := range []struct {
		name, routed string
		own          []string
		want         string
	}{
		{"an IPv6 pod on EKS", "169.254.172.2",
			[]string{"127.0.0.1", "::1", "169.254.172.2", "fe80::1", "2001:db8::7"}, "2001:db8::7"},
		{"IPv6 alone", "", []string{"::1", "fe80::1", "fd00::7"}, "fd00::7"},
		{"dual stack", "10.0.0.7", []string{"2001:db8::7", "172.17.0.1", "10.0.0.7"}, "10.0.0.7"},
		{"a link-local network", "169.254.0.7", []string{"127.0.0.1", "169.254.0.7", "fe80::1"}, "169.254.0.7"},
		{"no network", "", []string{"127.0.0.1", "::1"}, "127.0.0.1"},
	} {
		if got := hostIP(tt.routed, tt.own); got != tt.want {
			t.Errorf("%s: hostIP(%q, %q) = %q, want %q", tt.name, tt.routed, tt.own, got, tt.want)
		}
	}
}
