//go:build linux

package main

import (
	"errors"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"ringkv/deploy/subprocess"
	"ringkv/integration/harness/load"
)

func TestAChangedKeyCountsOnceWithItsLastValue(t *testing.T) {
	ledger := newVaultLedger(3)
	ledger.writes = []int{0, 1, 2, 1, 2}
	ledger.states = map[int]keyState{0: {sent: 1}, 1: {sent: 4}, 2: {sent: absent}}
	if keys, bytes := ledger.changedSince(1); keys != 2 || bytes != 2*104+500 {
		t.Errorf("got %d keys with %d bytes, want 2 with two names and one value", keys, bytes)
	}
}

func TestDisksHaveTheSizeOfTheManualsExample(t *testing.T) {
	const keys, keyBytes = 7_500_000, 525
	forKeys := (nodeDiskSize(keys, 80, 100) - 64<<20) * 8 / 10
	if missing := 2*keys*keyBytes - forKeys; missing < 0 || missing > 1<<20 {
		t.Errorf("got %d bytes for the keys, want twice %d for each", forKeys, keyBytes)
	}
}

func TestAnOlderValueIsNoArrival(t *testing.T) {
	responses := make(chan string, 3)
	for _, value := range []string{"", "old", "new"} {
		responses <- value
	}
	target := serve(t, func(w http.ResponseWriter, _ *http.Request) {
		if value := <-responses; value == "" {
			w.WriteHeader(http.StatusNotFound)
		} else {
			w.Write([]byte(value))
		}
	})
	m := &mirrorRun{source: &site{deployment: &deployment{}}, target: &site{deployment: &deployment{}, vaultGateway: target}}
	if err := m.awaitArrival(t.Context(), load.VaultWrite{Key: "a", Value: []byte("new")}); err != nil || len(responses) > 0 {
		t.Errorf("got %v, with %d responses unread", err, len(responses))
	}
}

func TestASampledKeyIsNotWrittenAgainUntilItArrives(t *testing.T) {
	_, client := newFakeVault(1, func() (bool, error) { return true, nil })
	others := client
	client.afterWrite = func(sampled load.VaultWrite) {
		others.afterWrite = func(w load.VaultWrite) {
			if w.Key == sampled.Key {
				t.Errorf("%s was written again", w.Key)
			}
		}
		for range 200 {
			others.write(t.Context(), new(vaultRequests))
		}
	}
	client.write(t.Context(), new(vaultRequests))
}

func TestAWaitEndsWithTheReasonOfAProgramsExit(t *testing.T) {
	var programs meter
	command := subprocess.Command{Name: "sh", Path: "sh", Args: []string{"-c", "echo progress; echo the reason; exit 1"},
		Log: filepath.Join(t.TempDir(), "log")}
	if err := programs.start(command); err != nil {
		t.Fatal(err)
	}
	err := programs.await(t.Context(), "never", time.Millisecond, func() error { return errors.New("not yet") })
	if err == nil || !strings.HasSuffix(err.Error(), "exit status 1: the reason") {
		t.Errorf("got %v", err)
	}
}
