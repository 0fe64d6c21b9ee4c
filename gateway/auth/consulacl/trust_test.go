package consulacl_test

import (
	"strings"
	"testing"

	"ringkv/gateway/auth/consulacl"
)

func TestTrust(t *testing.T) {
	for _, tt := range []struct {
		value string
		on    bool
		yes   string // addresses, with spaces between them
		no    string
	}{
		{"any", false, "10.1.2.3:80 127.0.0.1:1 nonsense", ""},
		{"none", true, "", "127.0.0.1:1 [::1]:1 10.1.2.3:80"},
		{"loopback", true, "127.0.0.1:1 127.9.9.9:1 [::1]:1 [::ffff:127.0.0.1]:1",
			"10.1.2.3:80 [fe80::1%eth0]:1 nonsense"},
		{"loopback, 10.0.0.0/8", true, "127.0.0.1:1 10.1.2.3:80 [::ffff:10.1.2.3]:80", "11.0.0.1:1"},
		{"auto,10.0.0.0/8", true, "127.0.0.1:1 [::1]:1 10.1.2.3:80", "11.0.0.1:1"},
		{"10.1.2.3", true, "10.1.2.3:80 10.1.2.3", "10.1.2.4:80 127.0.0.1:1"},
		{"fe80::/10", true, "[fe80::1%eth0]:1", "[::1]:1"},
		{"0.0.0.0/0,::/0", true, "1.2.3.4:5 [2001:db8::1]:1", "nonsense"},
	} {
		var trust consulacl.Trust
		if err := trust.Set(tt.value); err != nil {
			t.Errorf("%s: %v", tt.value, err)
		}
		if trust.On() != tt.on || trust.String() != tt.value {
			t.Errorf("%s: On() = %v, String() = %s", tt.value, trust.On(), trust.String())
		}
		for from := range strings.FieldsSeq(tt.yes) {
			if !trust.Has(from) {
				t.Errorf("%s lacks %s", tt.value, from)
			}
		}
		for from := range strings.FieldsSeq(tt.no) {
			if trust.Has(from) {
				t.Errorf("%s has %s", tt.value, from)
			}
		}
	}
	var zero consulacl.Trust
	if zero.On() || zero.String() != "any" || !zero.Has("10.1.2.3:80") {
		t.Errorf("the zero value is %s, on: %v, want any", zero.String(), zero.On())
	}
}

func TestTrustThatMeansNothing(t *testing.T) {
	for _, value := range []string{"", "any,loopback", "loopback,none", "auto,any", "localhost", "10.0.0.0/33",
		"loopback,", "::ffff:10.0.0.0/104", "fe80::1%eth0"} {
		var trust consulacl.Trust
		if err := trust.Set(value); err == nil || trust.On() {
			t.Errorf("%q was taken: %v", value, trust)
		}
	}
}
