package client

import (
	"net/http"
	"testing"
)

func TestAShadowedKeyIsKnownByTheNameOfItsWarning(t *testing.T) {
	for _, tt := range []struct {
		name, words string
		want        bool
	}{
		{"shadowed", "other words", true},
		{"key_name", "-consul-keys is an odd name", false},
		{"", "-consul-keys leaves the key to Consul", true}, // as 0.12 sends it
		{"", "", false},
	} {
		if got := isShadowed(http.Header{"Ringkv-Warning-Name": {tt.name}, "Ringkv-Warning": {tt.words}}); got != tt.want {
			t.Errorf("isShadowed(%q, %q) = %t", tt.name, tt.words, got)
		}
	}
}
