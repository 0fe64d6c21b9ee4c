package wire

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestTheOfferedRangeIsThatOfTheConstants(t *testing.T) {
	if want := fmt.Sprintf("%d-%d", OldestVersion, Version); versions != want {
		t.Errorf("the handshake offers %s, want %s", versions, want)
	}
}

func TestOnlyARunningProgramOfTheClusterCountsAsTooOld(t *testing.T) {
	of012 := strings.Replace(handshakeV12(false), "11-12", "3-11", 1)
	for name, c := range map[string]struct {
		hello    string
		admit    error
		isTooOld bool
	}{
		"0.12":                  {of012, nil, true},
		"0.13":                  {handshakeV12(false), nil, false},
		"another service":       {strings.Replace(of012, "ringkv-node", "blue", 1), nil, false},
		"another cluster":       {strings.Replace(of012, "p:1", "p:2", 1), nil, false},
		"a caller without keys": {of012, errors.New("unknown"), false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newNetwork()
				n := w.startNode(t, "n1", "a:1", ServerOptions{ClusterID: func() (string, bool) { return "p:1", true },
					Admit: func(*http.Request) (Caller, error) { return Caller{}, c.admit }}, never)
				conn, err := w.dial(t.Context(), "a:1")
				if err != nil {
					t.Fatal(err)
				}
				defer conn.Close()
				say(t, conn, c.hello)
				if err := conn.SetReadDeadline(time.Now().Add(time.Second)); err != nil {
					t.Fatal(err)
				}
				response, _ := io.ReadAll(conn) // an accepted connection ends at the deadline
				told, noted := strings.Contains(string(response), UpgradePaths), strings.Contains(n.TooOldPeer(), UpgradePaths)
				if told != c.isTooOld || noted != c.isTooOld {
					t.Errorf("the caller gets %q, and TooOldPeer() = %q", response, n.TooOldPeer())
				}
				time.Sleep(tooOldMemory)
				if got := n.TooOldPeer(); got != "" {
					t.Errorf("after the caller has stopped, TooOldPeer() = %q", got)
				}
			})
		})
	}
}
