//go:build linux

package main

import (
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/deploy/subprocess"
)

func TestZoneNetworkDelaysAndCountsOnlyBetweenZones(t *testing.T) {
	const bytes, serverZone = 10_000, 0
	ports, err := subprocess.FreePorts(1)
	if err != nil {
		t.Fatal(err)
	}
	addr := subprocess.Loopback(ports[0])
	listener, err := net.Listen("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	server := &httptest.Server{Listener: listener, Config: &http.Server{
		Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Write(make([]byte, bytes)) })}}
	server.Start()
	defer server.Close()
	network, crossed := zoneNetwork{roundTrip: 20 * time.Millisecond}, new(atomic.Int64)
	stop, err := network.expose(addr, serverZone, crossed)
	if err != nil {
		t.Fatal(err)
	}
	defer stop()
	get := func() error {
		_, err := endpoint{addr: relayed(addr)}.get(t.Context(), "/")
		return err
	}
	if get() == nil {
		t.Error("a caller without a zone got an answer")
	}
	network.zoneByPID.Store(os.Getpid(), serverZone)
	if err := get(); err != nil || crossed.Load() != 0 {
		t.Errorf("within a zone: counted %d bytes (%v), want 0", crossed.Load(), err)
	}
	network.zoneByPID.Store(os.Getpid(), serverZone+1)
	took, err := timeAfter(nil, get)
	if got := crossed.Load(); err != nil || got < bytes || got > bytes+1000 || took < network.roundTrip {
		t.Errorf("between zones: counted %d bytes in %v (%v), want about %d in %v or more",
			got, took, err, bytes, network.roundTrip)
	}
}
