package client_test

import (
	"context"
	"io"
	"log"
	"os"
	"testing"

	"ringkv/deploy/subprocess"
	"ringkv/hashring/base/machine"
	"ringkv/node/server"
)

// TestMain runs kvnode -dev for the examples. The tests of this package are in integration/inprocess, in fake time.
func TestMain(m *testing.M) {
	address := subprocess.Loopback(must(subprocess.FreePorts(1))[0])
	welcome, out := io.Pipe()
	run := must(server.Start(machine.Machine{}, "test", []string{"-dev", "-addr", address}, out))
	ctx, stop := context.WithCancel(context.Background())
	go func() { out.CloseWithError(run(ctx)) }()
	must(welcome.Read(make([]byte, 4<<10)))
	os.Clearenv()
	if err := os.Setenv("RINGKV_GATEWAY", address); err != nil {
		log.Fatal(err)
	}
	m.Run()
	stop()
	must(io.ReadAll(welcome))
}
