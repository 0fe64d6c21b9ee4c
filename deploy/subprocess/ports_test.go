//go:build unix

package subprocess

import (
	"encoding/json"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"testing"
)

// go test runs packages in parallel processes. Without reservations, two of them that take 300
// ports each would have 9 in common on average.
func TestFreePortsAreReservedAcrossProcesses(t *testing.T) {
	const parentPorts = "RINGKV_TEST_PARENT_PORTS"
	ports, err := FreePorts(300)
	if err != nil {
		t.Fatal(err)
	}
	if text := os.Getenv(parentPorts); text != "" {
		var taken []int
		if err := json.Unmarshal([]byte(text), &taken); err != nil {
			t.Fatal(err)
		}
		for _, port := range ports {
			if slices.Contains(taken, port) {
				t.Errorf("both processes got port %d", port)
			}
		}
		return
	}
	runtime.GC() // closes lock sockets that nothing refers to
	text, err := json.Marshal(ports)
	if err != nil {
		t.Fatal(err)
	}
	child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), parentPorts+"="+string(text))
	if out, err := child.CombinedOutput(); err != nil {
		t.Errorf("the second process: %v\n%s", err, out)
	}
}
