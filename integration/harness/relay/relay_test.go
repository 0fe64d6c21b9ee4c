package relay

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"
)

func TestRelayDelaysAndKeepsAllBytes(t *testing.T) {
	const roundTrip, bytes = 20 * time.Millisecond, 1 << 20
	far := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Write(make([]byte, bytes))
	}))
	defer far.Close()
	addr, stop, err := Start(far.Listener.Addr().String(), roundTrip)
	if err != nil {
		t.Fatal(err)
	}
	defer stop()
	began := time.Now()
	resp, err := far.Client().Get("http://" + addr)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	size, err := io.Copy(io.Discard, resp.Body)
	if took := time.Since(began); err != nil || size != bytes || took < roundTrip {
		t.Errorf("got %d bytes after %v (%v), want %d after %v or more", size, took, err, bytes, roundTrip)
	}
}
