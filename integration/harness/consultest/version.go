package consultest

import (
	"fmt"
	"slices"
	"testing"

	"github.com/hashicorp/consul/api"
)

// AtLeast reports whether the client's agent has a version of Consul, such as 1, 15, or a later one.
func AtLeast(t testing.TB, client *api.Client, version ...int) bool {
	t.Helper()
	var self struct{ Config struct{ Version string } }
	var has [3]int
	_, err := client.Raw().Query("/v1/agent/self", &self, nil)
	if err == nil {
		_, err = fmt.Sscanf(self.Config.Version, "%d.%d.%d", &has[0], &has[1], &has[2])
	}
	if err != nil {
		t.Fatalf("read the version of Consul: %v", err)
	}
	return slices.Compare(has[:], version) >= 0
}

// IsReference reports whether the client's agent has one of the versions that ringkv follows where versions differ.
func IsReference(t testing.TB, client *api.Client) bool {
	t.Helper()
	return AtLeast(t, client, 1, 22, 0) && !AtLeast(t, client, 1, 22, 4)
}
