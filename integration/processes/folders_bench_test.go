//go:build integration && linux

package processes

import (
	"bytes"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"ringkv/hashring/protocol/asof"
)

var folderKeys = flag.Int("keys", 20_000, "`number` of keys in BenchmarkFolder")

// BenchmarkFolder runs grep, diff, cp -r, rm -r and its undo on a folder of keys with 100 bytes each, on three nodes and a
// gateway. It reports the time for each key, and the peak memory of the command.
//
//	go test -tags integration ./integration/processes -run '^$' -bench Folder -benchtime 1x -timeout 0 -args -keys 200000
func BenchmarkFolder(b *testing.B) {
	cluster := NewCluster(b, Options{Gateways: 1})
	cluster.waitForPast(b, func(since time.Time) bool { return time.Since(since) > asof.Skew })
	gateway := cluster.Address(b, "g1")
	ringkv := func(b *testing.B, input []byte, line string) (peakMiB float64) {
		cmd := exec.CommandContext(b.Context(), program("ringkv"), append(strings.Fields(line), "-gateway", gateway)...)
		var said bytes.Buffer
		cmd.Stdin, cmd.Stderr = bytes.NewReader(input), &said
		if err := cmd.Start(); err != nil {
			b.Fatal(err)
		}
		peak := peakMemory(cmd.Process.Pid)
		if err := cmd.Wait(); err != nil {
			b.Fatalf("ringkv %s: %v: %s", line, err, &said)
		}
		return peak
	}
	fill := func(b *testing.B, folder string) {
		var lines []byte
		for i := range *folderKeys {
			lines = fmt.Appendf(lines, `{"key":"%s%03d/%d","value":"host = db%091d"}`+"\n", folder, i%1000, i, i)
		}
		ringkv(b, lines, "import")
	}
	fill(b, "app/")
	folders := 0
	for _, c := range []struct{ name, line string }{
		{"grep", "grep db0+1$ app/"},
		{"diff", "diff app/ NEW"},
		{"cp", "cp -r -yes -key-by-key app/ NEW"},
		{"rm", "rm -r -yes NEW"},
		{"undo", "undo -yes -to BEFORE NEW"},
	} {
		b.Run(c.name, func(b *testing.B) {
			peak := 0.0
			for b.Loop() {
				folders++
				folder := fmt.Sprint("new", folders, "/")
				if c.name == "rm" || c.name == "diff" {
					b.StopTimer()
					fill(b, folder)
					b.StartTimer()
				}
				line := strings.Replace(c.line, "NEW", folder, 1)
				if c.name == "undo" {
					b.StopTimer()
					fill(b, folder)
					line = strings.Replace(line, "BEFORE", pointInTime(time.Now()), 1)
					ringkv(b, nil, "rm -r -yes "+folder)
					b.StartTimer()
				}
				peak = max(peak, ringkv(b, nil, line))
			}
			b.ReportMetric(float64(b.Elapsed().Microseconds())/float64(b.N**folderKeys), "µs/key")
			b.ReportMetric(peak, "peak-MiB")
		})
	}
}

// peakMemory waits until a process has exited, and returns its peak resident memory in MiB. It samples /proc, since
// the figure of wait(2) includes the parent's memory from before the exec.
func peakMemory(pid int) (mib float64) {
	for tick := time.Tick(5 * time.Millisecond); ; <-tick {
		status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
		_, rest, running := strings.Cut(string(status), "VmHWM:")
		if !running {
			return mib
		}
		var kib float64
		_, _ = fmt.Sscan(rest, &kib)
		mib = kib / 1024
	}
}
