//go:build integration

package containers

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"ringkv/integration/harness/tier"
)

const (
	// recoveryPoint is how old a write must be to survive the loss of all disks.
	recoveryPoint = 90 * time.Second
	// backupPlace is where the secured cluster's timers store their files.
	backupPlace = "/var/backups/ringkv"
)

// A new operator follows the guides, with ACLs and TLS: installs a cluster, adopts two folders, backs up, deploys a bad
// configuration, and loses all disks. That happens twice, once for each kind of restore. Clients run all the while.
func TestFirstDisasterDrill(t *testing.T) {
	tier.Verify(t)
	dir := t.TempDir()
	machines := startSecuredConsul(t, dir)
	operator := machines[0]
	first, good, bad := configuration("10", "db1.internal"), configuration("20", "db2.internal"), configuration("0", "nowhere")
	operator.seedConsul(dir, first)
	operator.installSecuredCluster(dir)

	proxying := readGuide(t, "migration.md", "1. Start all gateways with -from-consul")
	followOnEach(machines, proxying.example("echo"), proxying.example("systemctl"))
	operator.await(asOperator + proxying.example("ringkv folders").command)
	operator.follow(proxying.example("ringkv folders"))
	operator.follow(readGuide(t, "migration.md", "2. Point the clients at gateways").example("CONSUL_HTTP_ADDR="))

	token := operator.run(asOperator + `consul acl policy create -name service \
		-rules 'key_prefix "app/" { policy = "read" } key_prefix "ledger/" { policy = "write" }' >/dev/null
		consul acl token create -policy-name service | awk '/^SecretID:/ {print $2}'`)
	states := []folderState{first, good, bad}
	theirs := watchWithConsulsClient(t, machines[1].consulClient(dir, token), "app/", states)
	writerClient := machines[2].consulClient(dir, token)
	writes := startLedger(t, writerClient, "ledger/")
	theirs.await(first)
	writes.awaitWrite()

	adopt := readGuide(t, "migration.md", "3. Adopt a folder").example("ringkv adopt")
	operator.confirm(adopt)
	operator.confirm(adopt.with("app/", "ledger/"))
	ours := watchWithOurClient(t, machines[2].ourClient(dir, token), "app/", states) // it can't read Consul's folders
	awaitWatchers := func(want folderState) {
		t.Helper()
		theirs.await(want)
		ours.await(want)
	}
	awaitWatchers(first)
	operator.follow(readGuide(t, "backup.md", "Making a backup").example("ringkv backup"))

	git := readGuide(t, "teams.md", "From Git to production")
	operator.follow(git.example("ringkv export").with("shop/", "app/"))
	apply := git.example("ringkv apply -q -yes -check -trim -delete config/production").
		with("config/production", "config", "shop/production/", "app/")
	for _, state := range []folderState{good, bad} {
		operator.run(fmt.Sprintf("echo %s >config/pool; echo %s >config/db/host", state["app/pool"], state["app/db/host"]))
		operator.follow(apply)
		awaitWatchers(state)
		writes.awaitWrite()
	}

	// From here on, only the package's timers save anything. The time must pass for the bad deployment to be promised.
	time.Sleep(recoveryPoint)
	recovery := readGuide(t, "backup.md", "Disaster recovery after the loss of a cluster")
	restore := recovery.example("ringkv restore")
	loss := loseAllDisks(machines)
	pointInTime := readGuide(t, "backup.md", "Restoring a backup")
	log := operator.follow(pointInTime.example("ringkv log -from").with("s3://backups/prod", backupPlace, "14:00", "1h"))
	before := timeOfChange(t, log, "app/db/host", bad).Add(-time.Millisecond)
	rebuild(machines, recovery)
	writes.wantNoneSince(loss)
	operator.follow(restore)
	operator.wantRecovered()
	writes.wantRestored(loss.Add(-recoveryPoint), loss, loss)
	wantFolder(t, writerClient, "app/", bad)
	awaitWatchers(bad)

	// The timer backs up the new cluster, and the times of the old one can still be restored.
	operator.await(fmt.Sprintf("sleep 1; find %s -name 'ringkv-*' -newermt @%d | grep .", backupPlace, loss.Unix()))
	operator.await("systemctl show --value --property ActiveState ringkv-backup-changes | grep -vx activating")
	operator.run("! systemctl is-failed ringkv-backup-changes")
	loss = loseAllDisks(machines)
	rebuild(machines, recovery)
	writes.wantNoneSince(loss)
	operator.follow(restore.with("restore", "restore -at "+before.Format(time.RFC3339Nano)))
	operator.wantRecovered()
	// A write's timestamp may be a little ahead of the clock.
	writes.wantRestored(before.Add(-time.Second), before.Add(time.Second), loss)
	wantFolder(t, writerClient, "app/", good)
	awaitWatchers(good)
}

// configuration returns a state of app/. It has too many keys for an atomic restore.
func configuration(pool, host string) folderState {
	state := folderState{"app/pool": pool, "app/db/host": host}
	for i := range 1100 {
		state[fmt.Sprint("app/flags/", i)] = "on"
	}
	return state
}

// seedConsul stores keys in Consul's own KV. The machine has dir at /mnt.
func (m machine) seedConsul(dir string, state folderState) {
	m.t.Helper()
	type entry struct {
		Key   string `json:"key"`
		Value []byte `json:"value"`
	}
	var entries []entry
	for key, value := range state {
		entries = append(entries, entry{key, []byte(value)})
	}
	text, err := json.Marshal(entries)
	if err != nil {
		m.t.Fatal(err)
	}
	writeFile(m.t, filepath.Join(dir, "keys.json"), string(text))
	m.run(asOperator + "consul kv import @/mnt/keys.json >/dev/null")
}

// followOnEach finishes each step on all machines before it begins the next.
func followOnEach(machines []machine, steps ...example) {
	for _, step := range steps {
		for _, m := range machines {
			m.t.Helper()
			m.follow(step)
		}
	}
}

// loseAllDisks kills the nodes, and deletes their data. It returns a time by which none of them ran any more.
func loseAllDisks(machines []machine) time.Time {
	for _, m := range machines {
		m.run("kill -STOP " + m.pid("ringkv-node"))
	}
	loss := time.Now()
	for _, m := range machines {
		m.run("find /var/lib/ringkv -mindepth 1 -delete")
	}
	// Then systemd restarts each node on its empty directory, before any operator has come.
	for _, m := range machines {
		m.run("kill -KILL " + m.pid("ringkv-node"))
	}
	for _, m := range machines {
		m.await("systemctl is-active ringkv-node; ls /var/lib/ringkv/node.json")
	}
	return loss
}

// rebuild takes the steps of the disaster recovery that come before the restore.
func rebuild(machines []machine, recovery guide) {
	operator := machines[0]
	operator.t.Helper()
	operator.await(asOperator + "ringkv status | grep -i 'disaster recovery\\|ringkv restore'")
	operator.follow(example{command: "! ringkv status"})
	followOnEach(machines, recovery.example("systemctl stop"))
	operator.follow(recovery.example("consul kv delete"))
	followOnEach(machines, recovery.example("find"), recovery.example("systemctl start"), recovery.example("systemctl restart"))
	operator.await(asOperator + "ringkv status | grep 'ringkv restore PLACE'")
	operator.follow(example{command: "! ringkv status"})
}

// wantRecovered checks that no step remains after the restore, also for the folder that ringkv had before the migration.
func (m machine) wantRecovered() {
	m.t.Helper()
	m.await(asOperator + "ringkv status")
	m.follow(example{command: "ringkv folders"})
	m.follow(example{command: "ringkv get hello/" + m.name, result: "world"})
}

// timeOfChange finds, in the output of ringkv log, when a key got the value that it has in a state.
func timeOfChange(t *testing.T, log, key string, state folderState) time.Time {
	t.Helper()
	line := regexp.MustCompile(`(?m)^.*\t` + key + `\t.*"` + state[key] + `"`).FindString(log)
	text, _, _ := strings.Cut(line, "\t")
	at, err := time.Parse(time.RFC3339Nano, text)
	if err != nil {
		t.Fatalf("the log doesn't say when %s became %q: %v", key, state[key], err)
	}
	return at
}
