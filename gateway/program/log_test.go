package program

import (
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"strings"
	"testing"

	"ringkv/gateway/program/settings"
	"ringkv/hashring/base/machine"
)

// Go treats only descriptors 1 and 2 specially, so the test runs itself as a process whose standard error is closed.
func TestAProgramOutlivesTheReaderOfItsLog(t *testing.T) {
	const variable = "TEST_CLOSED_LOG"
	switch os.Getenv(variable) {
	case "log":
		var logger *slog.Logger
		_ = WithLog(machine.Machine{}, settings.Flags{}, func(log *slog.Logger) error {
			logger = log
			log.Error("first")
			log.Error("second")
			return nil
		})
		fmt.Println("dropped", logger.Handler().(bufferedHandler).buffer.Dropped())
		return
	case "exit":
		_, _ = fmt.Fprintln(ExitWriter(os.Stderr), "a flag is invalid")
		fmt.Println("alive")
		return
	}
	for mode, want := range map[string]string{"log": "dropped 2\n", "exit": "alive\n"} {
		reader, writer, err := os.Pipe()
		if err != nil {
			t.Fatal(err)
		}
		_ = reader.Close()
		child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
		child.Env, child.Stderr = append(os.Environ(), variable+"="+mode, "GORACE=atexit_sleep_ms=0"), writer
		out, err := child.Output()
		_ = writer.Close()
		if err != nil || !strings.Contains(string(out), want) {
			t.Errorf("%s: the process prints %q and ends with %v, want %q", mode, out, err, want)
		}
	}
}
