package httpapi

import (
	"net/http"

	"ringkv/gateway/formats/rebuild"
)

// This file reads the HTTP headers that every request is searched for. http.Header.Get would bring the name into
// canonical form each time, which costs several times as much as the lookup. Other code uses http.Header.Get.

// A HeaderName is the name of a header in canonical form.
type HeaderName struct{ canonical string }

func headerNamed(name string) HeaderName { return HeaderName{http.CanonicalHeaderKey(name)} }

// These are the headers that every request for a key is searched for.
var (
	HeaderAuthorization   = headerNamed("Authorization")
	HeaderCacheControl    = headerNamed("Cache-Control")
	HeaderConsulNamespace = headerNamed("X-Consul-Namespace")
	HeaderConsulPartition = headerNamed("X-Consul-Partition")
	HeaderConsulToken     = headerNamed("X-Consul-Token")
	HeaderReason          = headerNamed("Ringkv-Reason")
	HeaderRun             = headerNamed("Ringkv-Run")
	HeaderUserAgent       = headerNamed("User-Agent")
	headerRestore         = headerNamed(rebuild.RestoreHeader)
)

// In returns the first value of the header in h, or "" if there is none.
func (n HeaderName) In(h http.Header) string {
	if values := h[n.canonical]; len(values) > 0 {
		return values[0]
	}
	return ""
}
