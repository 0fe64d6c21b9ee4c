package inprocess_test

import (
	"flag"
	"os"
	"strings"
	"testing"

	"ringkv/integration/harness/tier"
)

// Consul's client reads its TLS settings and its token file from the real environment.
func TestMain(m *testing.M) {
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "CONSUL_") {
			_ = os.Unsetenv(name) // the name is valid
		}
	}
	flag.Parse()
	if *deathStride > 0 {
		tier.Only(TestOneNodeMayDie)
	}
	m.Run()
}
