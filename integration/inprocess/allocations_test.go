package inprocess_test

import (
	"bytes"
	"fmt"
	"math"
	"net"
	"runtime"
	"testing"

	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// Rates are too noisy to show that a request has become a few percent more costly, and allocations are not. The limits are
// for the gateway, three nodes and the network in memory together. Fake time stands still, so background work doesn't
// count. The test isn't parallel, because it counts the allocations of the whole process.
func TestAllocationsOfGetAndPut(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1)) // so that pools behave alike on all machines
	t.Run("plaintext", func(t *testing.T) {
		expectAllocations(t, inprocess.Options{Static: true}, allocations{182, 18_300}, allocations{74, 8_600})
	})
	t.Run("mutual TLS", func(t *testing.T) { // crypto/tls allocates an object for each read
		expectAllocations(t, inprocess.Options{}, allocations{193, 19_000}, allocations{78, 8_900})
	})
}

type allocations struct{ objects, bytes uint64 }

func expectAllocations(t *testing.T, o inprocess.Options, ofPut, ofGet allocations) {
	const (
		put = "PUT /v1/kv/app/%d HTTP/1.1\r\nHost: localhost\r\nContent-Length: 100\r\n\r\n%0100d"
		get = "GET /v1/kv/app/%[1]d?raw HTTP/1.1\r\nHost: localhost\r\n\r\n"
	)
	inprocess.Test(t, o, func(t *testing.T, c *inprocess.Cluster) {
		conn, err := c.DialContext(t.Context(), "tcp", c.Address(t, "g1"))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		for _, limit := range []struct {
			format string
			allocations
		}{{put, ofPut}, {get, ofGet}} {
			objects, size := allocationsPerRequest(t, conn, limit.format)
			t.Logf("%.3s allocates %d objects and %d bytes", limit.format, objects, size)
			if objects > limit.objects || size > limit.bytes {
				t.Errorf("want at most %d objects and %d bytes: find the new ones with -memprofile and -memprofilerate=1",
					limit.objects, limit.bytes)
			}
		}
	})
}

// allocationsPerRequest returns the least average of several rounds, which leaves out buffers that grow now and then.
// The arguments of format are the numbers of a key and of a value.
func allocationsPerRequest(t *testing.T, conn net.Conn, format string) (objects, size uint64) {
	const rounds, keys = 10, 50
	objects, size = math.MaxUint64, math.MaxUint64
	request, response := make([]byte, 0, 1<<10), make([]byte, 1<<10)
	for round := range rounds {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		for key := range keys {
			if _, err := conn.Write(fmt.Appendf(request, format, key, round)); err != nil {
				t.Fatal(err)
			}
			n, err := conn.Read(response)
			if err != nil || !bytes.HasPrefix(response[:n], []byte("HTTP/1.1 200")) {
				t.Fatalf("the response is %q, %v", response[:n], err)
			}
		}
		runtime.ReadMemStats(&after)
		objects = min(objects, (after.Mallocs-before.Mallocs)/keys)
		size = min(size, (after.TotalAlloc-before.TotalAlloc)/keys)
	}
	return objects, size
}
