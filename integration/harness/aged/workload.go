// Package aged creates the data directories of a three-node cluster that has run for days. It gives one real store the
// lines that a replica would have written, with a fake clock, and so lets the store compact, retain and expire them.
//
//	w := aged.Small()
//	w.Build(ctx, template, end)          // once
//	aged.Copy(template, dataDir, "n1")   // for each of aged.Nodes()
//	w.KeysAgo(24 * time.Hour)            // what a read as of a day before end must return
//
// It runs no cluster: any harness can start its nodes on these directories, under the default -service and with an
// empty Consul, to which they restore their placement. That Consul lacks the clients' sessions, so the nodes soon
// release Vault's lock, and delete the keys of Patroni's members. All replicas have the same files, as if none had
// ever missed a write.
//
// workload.go has what clients write, replica.go the lines that result, and files.go the directories.
package aged

import (
	"fmt"
	"iter"
	"strings"
	"time"

	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/load"
)

// A Workload says what clients have done to a cluster. Its durations are whole seconds, and a zero interval means never.
// Operations are numbered from the end, so workloads that differ only in Age end with the same keys.
type Workload struct {
	Age time.Duration

	// A Vault below vault/ stores its secrets at the start, and revokes each token after TokenLife.
	Secrets               int
	LoginEvery, TokenLife time.Duration

	// Each Patroni cluster below service/ has three members, which write their keys with ?acquire in each loop. Its
	// leader also writes a status.
	PatroniClusters int
	PatroniLoop     time.Duration

	// The keys below config/ are stored at the start. Then one after the other is changed.
	ConfigKeys  int
	ConfigEvery time.Duration

	// ScatteredKeys is the number of keys below ScatteredFolder. Each is stored once, at an even pace.
	ScatteredKeys int

	// These are the store's settings. Zero stands for a node's default on a large disk.
	SegmentBytes, HistoryBytes int64
	History                    time.Duration
}

// Small returns two days of all three clients at a slow pace. They leave some dozens of small history files.
func Small() *Workload {
	return &Workload{Age: 48 * time.Hour, Secrets: 10, LoginEvery: 10 * time.Minute, TokenLife: time.Hour,
		PatroniClusters: 1, PatroniLoop: 15 * time.Minute, ConfigKeys: 20, ConfigEvery: time.Hour, SegmentBytes: 192 << 10}
}

// Vault returns a Vault with one login a second, beside quiet configuration. They have 21,801 keys after an hour.
func Vault(age time.Duration) *Workload {
	return &Workload{Age: age, Secrets: 5000, LoginEvery: time.Second, TokenLife: time.Hour,
		ConfigKeys: 1000, ConfigEvery: 10 * time.Minute}
}

// Patroni returns 50 Patroni clusters with their default loop, beside quiet configuration.
func Patroni(age time.Duration) *Workload {
	return &Workload{Age: age, PatroniClusters: 50, PatroniLoop: 10 * time.Second,
		ConfigKeys: 1000, ConfigEvery: 10 * time.Minute}
}

// ConfigKey returns the name of one of Workload.ConfigKeys.
func ConfigKey(n int) string { return fmt.Sprintf("config/app-%04d", n) }

// KeysAgo returns all keys as they were some whole seconds before the end. It doesn't use a store.
func (w Workload) KeysAgo(ago time.Duration) load.KeySet {
	keys := load.KeySet{}
	for left, writes := range w.seconds() {
		if left <= ago {
			break
		}
		for _, write := range writes {
			if write.value == nil {
				delete(keys, write.key)
			} else {
				keys[write.key] = string(write.value)
			}
		}
	}
	return keys
}

// Puts yields the key and the value of each write that isn't a deletion, oldest first. It doesn't use a store.
func (w Workload) Puts() iter.Seq2[string, string] {
	return func(yield func(string, string) bool) {
		for _, writes := range w.seconds() {
			for _, write := range writes {
				if write.value != nil && !yield(write.key, string(write.value)) {
					return
				}
			}
		}
	}
}

// A write is one request of a client.
type write struct {
	key   string
	value []byte       // nil for a deletion
	plain bool         // a PUT without a condition, which needs no ballot
	lock  *record.Lock // set for an ?acquire
	final bool         // the key is never written again, so its record needn't be remembered
}

const vaultPath = "vault/"

// seconds yields the writes of each second, with the time from that second's beginning to the end.
func (w Workload) seconds() iter.Seq2[time.Duration, []write] {
	return func(yield func(time.Duration, []write) bool) {
		for left := w.Age; left > 0; left -= time.Second {
			writes := append(w.vaultWrites(left), w.patroniWrites(left)...)
			writes = append(writes, w.scatteredWrites(left)...)
			if !yield(left, append(writes, w.configWrites(left)...)) {
				return
			}
		}
	}
}

func isDue(left, every time.Duration) bool { return every > 0 && left%every == 0 }

func sessionID(n int) string { return fmt.Sprintf("%08x-a6ed-4000-8000-000000000000", n) }

func (w Workload) vaultWrites(left time.Duration) (writes []write) {
	add := func(operation []load.VaultWrite) {
		for _, o := range operation {
			writes = append(writes, write{key: vaultPath + o.Key, value: o.Value})
		}
	}
	hasVault := w.Secrets > 0 || w.LoginEvery > 0
	if hasVault && left == w.Age {
		writes = append(writes, write{key: vaultPath + "core/lock", value: []byte{},
			lock: &record.Lock{Session: sessionID(0), Index: 1, Delay: 15 * time.Second}})
		for n := range w.Secrets {
			add(load.SecretWrites(n))
		}
	}
	if isDue(left, w.LoginEvery) {
		add(load.LoginWrites(int(left / w.LoginEvery)))
	}
	if login := left + w.TokenLife; login <= w.Age && isDue(login, w.LoginEvery) {
		add(load.RevokeWrites(int(login / w.LoginEvery)))
	}
	return writes
}

const (
	patroniMembers = 3
	// memberFormat gives 220 bytes.
	memberFormat = `{"conn_url":"postgres://pg-%03[1]d-%[2]d.db.example.internal:5432/postgres",` +
		`"api_url":"http://pg-%03[1]d-%[2]d.db.internal:8008/patroni","state":"running","role":"replica",` +
		`"version":"4.0.4","xlog_location":%[3]d,"timeline":1}`
)

func (w Workload) patroniWrites(left time.Duration) (writes []write) {
	position := 90_000_000_000 - int64(left/time.Second) // of PostgreSQL's log, which grows
	for cluster := range w.PatroniClusters {
		if !isDue(left+time.Duration(cluster)*time.Second, w.PatroniLoop) {
			continue
		}
		folder := fmt.Sprintf("service/pg-%03d/", cluster)
		for member := range patroniMembers {
			session := sessionID(1 + cluster*patroniMembers + member)
			writes = append(writes, write{key: fmt.Sprint(folder, "members/pg-", member),
				value: fmt.Appendf(nil, memberFormat, cluster, member, position),
				lock:  &record.Lock{Session: session, Index: 1, Delete: true, Delay: time.Millisecond}})
		}
		writes = append(writes, write{key: folder + "status", plain: true,
			value: fmt.Appendf(nil, `{"optime":%d,"retain_slots":["pg_0","pg_1","pg_2"]}`, position)})
	}
	return writes
}

func (w Workload) configWrites(left time.Duration) (writes []write) {
	add := func(n int) {
		value := fmt.Appendf(nil, "%010d%s", left/time.Second, strings.Repeat(" a=b", 50))
		writes = append(writes, write{key: ConfigKey(n), value: value, plain: true})
	}
	if left == w.Age {
		for n := range w.ConfigKeys {
			add(n)
		}
	} else if w.ConfigKeys > 0 && isDue(left, w.ConfigEvery) {
		add(int(left/w.ConfigEvery) % w.ConfigKeys)
	}
	return writes
}
