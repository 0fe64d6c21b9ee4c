//go:build unix

package main

import (
	"net/http"
	"strings"
	"testing"
	"time"
)

// A clockedGateway sends a Date that differs from the local time.
type clockedGateway struct {
	http.RoundTripper
	ahead time.Duration
}

func (g clockedGateway) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := g.RoundTripper.RoundTrip(r)
	if err == nil {
		resp.Header.Set("Date", time.Now().Add(g.ahead).UTC().Format(http.TimeFormat))
	}
	return resp, err
}

// On a machine whose clock is an hour behind, -to 10m takes back 70 minutes.
func TestUndoAndDiffWarnOfAWrongClock(t *testing.T) {
	withPast(t, aDayOf("app/db/"), func(t *testing.T, c testCluster) {
		for ahead, want := range map[time.Duration]string{time.Hour: "1h0m0s behind", -time.Hour: "1h0m0s ahead of",
			time.Second: ""} {
			for flags, cmd := range map[string]command{"-to": undoCommand, "-since": diffCommand} {
				_, _, _ = c.playOver(clockedGateway{c.http.Transport, ahead}, cmd, flags, "10m", "app/")
				if text := c.hints(); !strings.Contains(text, want) || strings.Contains(text, "clock") != (want != "") {
					t.Errorf("with a gateway that is %v ahead, %s says %q", ahead, cmd.name, text)
				}
			}
		}
	})
}

func TestABackupSaysThatItIsNotTheLastByItsName(t *testing.T) {
	dir, said, cluster := t.TempDir(), hints(t), rebuiltCluster("id")
	for i, ahead := range []time.Duration{-time.Hour, 0, -time.Minute} {
		_, _, err := playOver(t, clockedGateway{cluster, ahead}, backupCommand, dir)
		if text := said(); err != nil || strings.Contains(text, noonBackup+" has a later timestamp") != (i == 2) {
			t.Errorf("backup %d says %q (%v)", i+1, text, err)
		}
	}
}
