package inprocess_test

import (
	"os"
	"strings"
	"testing"
)

// Consul's client reads its TLS settings and its token file from the real environment.
func TestMain(m *testing.M) {
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "CONSUL_") {
			_ = os.Unsetenv(name) // the name is valid
		}
	}
	m.Run()
}
