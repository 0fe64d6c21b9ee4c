package program

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"unicode/utf8"
)

// A start ends when the program serves keys. If it can't, the start ends all the same, and says why.
func TestReportStart(t *testing.T) {
	for name, c := range map[string]struct {
		serves time.Duration // how long after its start the program serves keys
		want   []string
	}{
		"at once": {0, []string{"0s { true}"}},
		"soon":    {2 * time.Second, []string{"0s {no Consul false}", "2s { true}"}},
		"after an outage": {time.Minute,
			[]string{"0s {no Consul false}", "5s {no Consul true}", "1m0s { true}"}},
		"not before it is stopped": {time.Hour, []string{"0s {no Consul false}", "5s {no Consul true}"}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, stop := context.WithTimeout(t.Context(), 2*time.Minute)
				defer stop()
				began := time.Now()
				var sent []string
				err := reportStart(ctx, func() string {
					if time.Since(began) < c.serves {
						return "no Consul"
					}
					return ""
				}, func(state startState) error {
					sent = append(sent, fmt.Sprint(time.Since(began), " ", state))
					return nil
				})
				if err != nil || !slices.Equal(sent, c.want) {
					t.Errorf("reportStart = %v and sends %q, want %q", err, sent, c.want)
				}
			})
		})
	}
}

// systemd drops a message above 4,096 bytes or with a NUL in it, and takes each line for an assignment.
func TestAnErrorPageDoesNotHoldUpTheStart(t *testing.T) {
	dir, err := os.MkdirTemp("", "") // the path of t.TempDir may be too long for a socket
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	t.Setenv("NOTIFY_SOCKET", filepath.Join(dir, "notify"))
	systemd, err := net.ListenPacket("unixgram", os.Getenv("NOTIFY_SOCKET"))
	if err != nil {
		t.Fatal(err)
	}
	defer systemd.Close()
	systemd.SetDeadline(time.Now().Add(time.Minute))
	receive := func() string {
		message := make([]byte, 64<<10)
		n, _, err := systemd.ReadFrom(message)
		if err != nil {
			t.Fatal(err)
		}
		return string(message[:n])
	}

	for _, state := range []startState{{status: "no Consul"},
		{status: "503\r\nMAINPID=1\x00\xff" + strings.Repeat("𝄞", 1200), ready: true}} {
		if err := tellSystemd(state); err != nil {
			t.Fatal(err)
		}
	}
	if got := receive(); got != "STATUS=no Consul" {
		t.Errorf("the first message is %q", got)
	}
	if got := receive(); len(got) > 4096 || !utf8.ValidString(got) || !strings.HasPrefix(got, "STATUS=503 MAINPID=1 ?𝄞") {
		t.Fatalf("the status has %d bytes: %.40q", len(got), got)
	}
	if got := receive(); got != "READY=1" {
		t.Errorf("the last message is %.40q", got)
	}
}
