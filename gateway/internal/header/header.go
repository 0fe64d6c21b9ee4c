// Package header reads the HTTP headers that every request is searched for. http.Header.Get would bring the name into
// canonical form each time, which costs several times as much as the lookup. Other code uses http.Header.Get.
package header

import "net/http"

// A Name is the name of a header in canonical form.
type Name struct{ canonical string }

func named(name string) Name { return Name{http.CanonicalHeaderKey(name)} }

// These are the headers that every request for a key is searched for.
var (
	Authorization   = named("Authorization")
	CacheControl    = named("Cache-Control")
	ConsulNamespace = named("X-Consul-Namespace")
	ConsulPartition = named("X-Consul-Partition")
	ConsulToken     = named("X-Consul-Token")
	Run             = named("Ringkv-Run")
	UserAgent       = named("User-Agent")
)

// In returns the first value of the header in h, or "" if there is none.
func (n Name) In(h http.Header) string {
	if values := h[n.canonical]; len(values) > 0 {
		return values[0]
	}
	return ""
}
