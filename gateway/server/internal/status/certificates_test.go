package status

import (
	"slices"
	"testing"
	"time"

	"ringkv/gateway/auth/mtls"
)

func TestCertificateTodos(t *testing.T) {
	day := func(n int) time.Time { return time.Date(2030, 1, n, 0, 0, 0, 0, time.UTC) }
	c := certificates{
		"gateway g\x1b": {{Use: mtls.UseHTTPS, Expires: day(9), Expiring: true, IssuerExpires: day(20)}},
		"node a":        {{Use: mtls.UseHTTPS, Expires: day(11)}, {Use: mtls.UseConsul, Expires: day(15), Expiring: true}},
		"node b":        {{Use: mtls.UseConsul, Expires: day(12), Expiring: true}},
		"node c":        {{Use: mtls.UseHTTPS, Expires: day(11), Expiring: true, IssuerExpires: day(20)}},
		"node old":      nil,
	}
	var got []string
	for _, todo := range c.todos(day(10)) {
		got = append(got, todo.Trouble)
	}
	want := []string{
		"the HTTPS certificate of gateway g expired on 2030-01-09 00:00 UTC",
		"the Consul client certificate of node a, node b expires, the first on 2030-01-12 00:00 UTC",
		"a CA certificate in the chain of the HTTPS certificate of node c expires on 2030-01-20 00:00 UTC",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
