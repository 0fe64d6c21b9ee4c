package historycmd

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
)

// A heapGauge counts the keys that are printed to it, and samples the live heap meanwhile.
type heapGauge struct {
	keys, nextSample int
	peak             uint64
}

func (g *heapGauge) Write(p []byte) (int, error) {
	if g.keys += strings.Count(string(p), "/"); g.keys >= g.nextSample {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		g.peak, g.nextSample = max(g.peak, m.HeapAlloc), g.nextSample+20_000
	}
	return len(p), nil
}

func TestManyChangesTakeLittleMemory(t *testing.T) {
	tier.Verify(t)
	tier.SkipUnderRace(t)
	const keys = 100_000
	gateway := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/x-ndjson")
		out, version := bufio.NewWriter(w), record.At(time.Now())
		for i := range keys {
			_, _ = fmt.Fprintf(out, `{"key":"app/%06d","change":"put","size":100,"version":"%s","value":"%0100d"}`+"\n",
				i, version, i)
		}
		_ = out.Flush() // the command reports what it misses
	}))
	defer gateway.Close()
	for _, line := range []string{"diff", "log -p"} {
		var before, during heapGauge
		_, _ = io.WriteString(&before, "")
		run, err := clitest.Start(t, append(strings.Fields(line), "-gateway", gateway.URL, "app/"), &during)
		if err == nil {
			err = run(t.Context())
		}
		if err != nil || during.keys != keys || during.peak > before.peak+8<<20 {
			t.Errorf("%s prints %d keys (%v), and the heap grows from %d to %d bytes", line, during.keys, err,
				before.peak, during.peak)
		}
	}
}
