//go:build integration && linux

package processes

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/integration/harness/load"
)

// This file has the steps of the drill that take keys from their store without a move.

// restoreConsul releases a folder, and restores Consul to a snapshot from before that. The old copies must not show,
// and adopt -no-copy has to bring the values back.
func (d *drill) restoreConsul() bool {
	folder := pick(d.rng, movingFolders)
	if d.inConsul[folder] {
		d.moveFolder(folder)
	}
	d.work(folder, allClients, 6)
	d.dropTTLs(folder)

	var snapshot []byte
	d.retry("a snapshot of Consul", func(string) error {
		body, _, err := d.Consul.Client.Snapshot().Save(nil)
		if err == nil {
			defer body.Close()
			snapshot, err = io.ReadAll(body)
		}
		return err
	})
	// Without clients, since the snapshot would take their sessions and later writes back.
	if d.carryOut(d.moving(folder)); !d.inConsul[folder] {
		return false
	}
	d.note("Consul is restored to its snapshot")
	if err := d.Consul.Client.Snapshot().Restore(nil, bytes.NewReader(snapshot)); err != nil {
		d.t.Fatal(err)
	}
	released := maps.Clone(d.keys)
	maps.DeleteFunc(d.keys, func(key string, _ drillValue) bool { return folderOf(key) == folder })
	d.lost[folder] = true
	d.expectKeys()

	d.keys, d.lost[folder] = released, false
	d.carryOut(drillCommand{line: "adopt -no-copy -yes " + folder, moves: folder, effect: noEffect})
	return true
}

// The keys that changePins moves between the stores lie outside of the drill's folders.
const pinnedFolder, pinnedLock, pinnedKey = "pinned/", "pinned/leader", "pinned/key"

// changePins adds an entry to -consul-keys while its lock is held in ringkv, and removes it while that is held in Consul.
// It stays held until the next call, so other steps come in between.
func (d *drill) changePins() bool {
	gateway := pick(d.rng, d.Gateways())
	if d.pinHolder != "" {
		d.expectOneHolder()
		d.endSession(d.pinHolder)
		d.expectNoOldCopy()
	}
	for _, flag := range []string{pinnedFolder, ""} {
		d.pinHolder = d.newSession(api.SessionBehaviorDelete)
		d.retry("the acquisition of "+pinnedLock, func(string) error {
			acquired, _, err := d.kv[d.Address(d.t, gateway)].Acquire(&api.KVPair{Key: pinnedLock, Session: d.pinHolder}, nil)
			if err == nil && !acquired {
				return errors.New("it is refused")
			}
			return err
		})
		d.note("restart %s with -consul-keys %q", gateway, flag)
		d.Stop(d.t, gateway)
		d.Start(d.t, gateway, "RINGKV_CONSUL_KEYS="+flag)
		d.WaitWhole(d.t)
		if d.expectOneHolder(); flag != "" {
			d.endSession(d.pinHolder)
			d.saveOldCopy(d.Address(d.t, gateway))
		}
	}
	d.expectNoOldCopy()
	d.expectKeys()
	return true
}

// expectOneHolder has another session ask all programs for pinnedLock, until one of them names the holder in the other store.
func (d *drill) expectOneHolder() {
	rival := d.newSession(api.SessionBehaviorDelete)
	defer d.endSession(rival)
	d.retry("the refusal of "+pinnedLock, func(string) error {
		var responses string
		for _, name := range append(d.Gateways(), d.Nodes()...) {
			r := d.client.Do(d.t.Context(), "PUT", d.Address(d.t, name), "/v1/kv/"+pinnedLock+"?acquire="+rival, nil)
			if responses += r.Text; strings.TrimSpace(r.Text) == "true" {
				d.t.Fatalf("%s gives %s a second holder", name, pinnedLock)
			}
		}
		if !strings.Contains(responses, "stop its holders") {
			return fmt.Errorf("the responses are %s", responses)
		}
		return nil
	})
}

// saveOldCopy gives pinnedKey a value while it is shadowed, and notes the commands that would bring that back.
func (d *drill) saveOldCopy(gateway string) {
	d.writePinnedKey("PUT", "/kv/", "old")
	place := d.t.TempDir()
	d.run(d.t, "backup -gateway "+gateway+" "+place, 0, pinnedKey)
	d.oldCopies = []string{"restore -replace -only " + pinnedFolder + " " + place,
		"import -replace " + d.saveExport(d.t, gateway, pinnedFolder),
		"undo -yes -to " + time.Now().Format(time.RFC3339Nano) + " " + pinnedKey}
}

// expectNoOldCopy runs those commands once the key has left -consul-keys.
func (d *drill) expectNoOldCopy() {
	d.writePinnedKey("PUT", "/v1/kv/", "live")
	for _, line := range d.oldCopies {
		verb, rest, _ := strings.Cut(line, " ")
		p := d.begin(d.t, verb+" -gateway "+d.Address(d.t, pick(d.rng, d.Gateways()))+" "+rest)
		status, output := awaitExit(d.t, p), p.Tail(64<<10)
		if status != 1 || !regexp.MustCompile("-include-shadowed|doesn't reach that far back").MatchString(output) {
			d.t.Fatalf("ringkv %s has ended with %d:\n%s", line, status, output)
		}
		expectKey(d.t, d.keysAt(d.t, pick(d.rng, d.Gateways())), pinnedKey, "live")
	}
	d.writePinnedKey("DELETE", "/v1/kv/", "")
}

func (d *drill) writePinnedKey(method, route, value string) {
	d.retry(method+" "+route+pinnedKey, func(gateway string) error {
		if r := d.client.Do(d.t.Context(), method, gateway, route+pinnedKey, &value); r.Status != 200 {
			return fmt.Errorf("%v", r)
		}
		return nil
	})
}

// saveExport returns the name of a file with the export of a folder.
func (m migration) saveExport(t *testing.T, gateway, folder string) (file string) {
	file = filepath.Join(t.TempDir(), "export")
	load.Eventually(t, patience, "the export of "+folder, func() error {
		r := m.client.Do(t.Context(), "GET", gateway, "/export?prefix="+folder, nil)
		if r.Status != 200 {
			return fmt.Errorf("%v", r)
		}
		return os.WriteFile(file, []byte(r.Text), 0o600)
	})
	return file
}
