package released

//lint:file-ignore SA1019 age deprecates X25519 keys, but most users have such keys, and their backups must go on.

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"ringkv/integration/harness/consultest"
)

// lockRequests are sent to each program, in this order. SESSION is a session of Consul.
var lockRequests = []string{
	"PUT /v1/kv/leader?acquire=SESSION value", "GET /v1/kv/leader", "GET /v1/kv/leader?recurse",
	`PUT /v1/txn [{"KV":{"Verb":"check-session","Key":"leader","Session":"SESSION"}},` +
		`{"KV":{"Verb":"set","Key":"fenced","Value":"dg=="}}]`,
	"GET /locks?prefix=none/", "GET /export?locks&prefix=leader", "GET /export?key=leader",
	`POST /import?replace&skip-consul {"key":"leader","value":"v"}`,
	"PUT /v1/kv/leader?release=SESSION value",
	`PUT /v1/txn [{"KV":{"Key":"leader","Verb":"check-session","Session":"SESSION"}}]`,
	`PUT /v1/txn [{"KV":{"Verb":"set","Key":"tree/a"}},{"KV":{"Verb":"set","Key":"tree/b"}}]`,
	`PUT /v1/txn [{"KV":{"Verb":"get-tree","Key":"tree/"}}]`,
	`PUT /v1/txn [{"KV":{"Verb":"delete-tree","Key":"tree/"}}]`,
	"PUT /kv/.ringkv/folders value", "GET /in-sync",
}

// gatewayRequests follow at the gateway, whose folder app/ begins in Consul.
var gatewayRequests = []string{
	`POST /apply/config/?dry-run {"keys":[{"key":"config/a","value":"v"}]}`,
	`POST /apply/config/ {"keys":[{"key":"config/a","value":"v"},{"key":"config/b","value_base64":"/w=="}]}`,
	`POST /apply/config/ {"keys":[{"value":"v","key":"config/a"}]}`, // it has that value by now
	"POST /apply/config/ nonsense",
	`POST /apply/config/ {"keys":[{"check":true,"key":"config/none"},{"key":"config/new","value":"v"}]}`,
	"GET /sessions/seen?session=SESSION",
	`POST /undo/config/?to=NOW {"keys":[{"key":"config/a"}]}`,
	`POST /undo/config/?to=NOW&dry-run {"keys":[{"key":"config/a"}]}`,
	"GET /at/NOW/export", "GET /at/NOW/export?prefix=config/&after=config/a",
	"GET /log/config/?since=NOW&changed",
	"PUT /v1/kv/app/a value", "GET /v1/kv/app/a", "GET /kv/app/a",
	"POST /folders?folder=app/&to=ringkv&plan", "POST /folders?folder=app/&to=ringkv&hold=1m",
	"GET /folders", "POST /folders?folder=app/&to=consul&hold=1m", "POST /folders?folder=app/&to=nowhere",
	"POST /folders?folder=app/&to=ringkv&plan&obstacles&no-copy", "PUT /folders/restored nonsense",
	`POST /import?skip-consul {"key":"app/a","value":"v"}`, "GET /watch/app/?once",
	`POST /apply/config/?no-other-keys {"keys":[{"key":"config/only","value":"v"}]}`,
	`POST /room {"17":{"memory":240,"disk":300}}`, "POST /room nonsense",
	`POST /syntax/a.json {"old":"{}","value":"{"}`, "POST /syntax/a.json nonsense",
	`POST /import Ringkv-Bulk: true {"key":"bulk","value":"v"}`, "GET /watch/config/?once&paged",
	"POST /folders/finish?folder=app/&plan", "POST /folders/finish",
	`POST /history-room {"17":{"replaced":300,"written":300}}`, "POST /history-room nonsense",
	`POST /history-room?since=0000000000000001-0000000000000001 {"17":{"read":300}}`,
	`POST /history-room {"17":{"replaced":1000000000000}}`, `POST /import/dry-run?replace&need {"key":"bulk","value":"w"}`,
	`POST /apply/restored/ Ringkv-Bulk: true {"keys":[{"key":"restored/a","value":"v"}]}`,
}

// locksAndFolders adds what a cluster of the programs in dir answers about locks, transactions,
// backups and folders that move between Consul and ringkv. It is a cluster of its own, so that
// facts.cluster keeps seeing one that has never used any of these.
func (f facts) locksAndFolders(t *testing.T, dir, trust string) {
	t.Helper()
	agent := consultest.Start(t)
	c := f.newCluster(agent, dir, trust)
	c.startNode(t, "n1")
	c.start(t, "kvgateway", "-from-consul", "app/")
	c.await(t, "kvgateway", "PUT /kv/large value", `"version"`)
	c.await(t, "kvnode", "GET /status", `"history_copying": false`)
	c.await(t, "kvgateway", "PUT /v1/kv/app/first value", "true")
	c.await(t, "kvgateway", "GET /folders", `"turn"`)
	var err error
	if c.session, _, err = agent.Client.Session().CreateNoChecks(nil, nil); err != nil {
		t.Fatal(err)
	}
	for _, name := range servers {
		c.await(t, name, "PUT /v1/kv/first?acquire=SESSION value", "true")
		c.askAll(t, name, lockRequests)
	}
	c.askAll(t, "kvgateway", gatewayRequests)
	// A batch may leave out any key, and only a written key has a version.
	c.await(t, "kvgateway", `POST /apply/batch/?batch {"keys":[{"key":"batch/a","value":"v"}]}`, `"done":true`)
	c.askAll(t, "kvgateway", []string{"GET /at/NOW/export?mark-dropped&prefix=batch/"})
	c.await(t, "kvgateway", "GET /log/leader", `"by"`)
	c.askAll(t, "kvnode", []string{"GET /status"})

	work := t.TempDir()
	key, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(filepath.Join(work, "config"), 0o700); err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{"config/c": "v", "key.txt": key.String()} {
		if err := os.WriteFile(filepath.Join(work, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	c.await(t, "kvgateway", "PUT /kv/tree/before value", `"version"`)
	c.ringkv(t, work, "backup plain", "backup plain") // its change files begin before start
	start := time.Now().UTC().Format(time.RFC3339Nano)
	for _, line := range []string{
		"put key value", "put -ttl 1h key value", "get key", "ls", "ls -r config/", "rm key",
		"get nothing", "ls nothing", "rm nothing",
		"apply -dry-run config config/", "apply -delete -yes config config/",
		"undo -yes -key-by-key -to 0s config/", "log -json leader",
		"backup -keep-days 1 plain", "restore -check plain", "restore -only config/ -replace plain",
		"backup -encrypt-to RECIPIENT encrypted", "restore -identity key.txt encrypted", "restore encrypted",
		"adopt -yes -hold 1m app/", "folders", "release -yes -hold 1m -all", "completion bash", "completion zsh",
		"put -json -if-absent tree/a 1", "put -if-absent tree/a 1", "put -json -if-version VERSION tree/a 2",
		"edit -json tree/a", "cp -json tree/a tree/b", "cp -r -dry-run -json tree/ copy/",
		"cp -r -yes -json tree/ copy/", "mv -r -yes -json copy/ moved/", "rm -json moved/a", "rm -r -yes -json moved/",
		"apply -delete -yes -json config tree/", "diff -json -since START tree/", "undo -yes -json -to START tree/",
		"ls -l -json first", "import -json", "backup -json json", "restore -check -json json",
		"restore -dry-run -json json", "restore -json json",
		"adopt -yes -json -hold 1m app/", "folders -json", "finish -dry-run -json app/", "finish -yes -json app/",
		"release -yes -json -hold 1m app/",
		"diff -json config/ tree/", "export -dir exported tree/", "import -dry-run -json", "put -check new.json {",
		"put -m ticket reasoned 1", "backup -exclude beats/ plain", "backup -changes=false -json bare",
		"log -json -from plain reasoned", "log -json -sort time -until 0s reasoned", "restore -check -json -at START plain",
		"restore -json -at START -only tree/ -replace -delete -yes plain",
	} {
		args := strings.NewReplacer("RECIPIENT", key.Recipient().String(), "START", start).Replace(line)
		if strings.Contains(line, "VERSION") {
			a, err := c.ask(t.Context(), "kvgateway", "GET /kv/tree/a")
			if err != nil {
				t.Fatal(err)
			}
			args = strings.ReplaceAll(args, "VERSION", strings.Trim(a.header.Get("ETag"), `"`))
		}
		c.ringkv(t, work, line, args)
	}
	c.await(t, "kvgateway", "GET /cluster", ".jsonl.gz") // the last backup
	c.rollout(t)
	// The metric of mirrors exists only while a mirror isn't promoted.
	c.ringkv(t, work, "mirror -once", "mirror -once -from "+c.addrs["kvgateway"]+" config/ mirrored/")
	for name := range c.addrs {
		c.askAll(t, name, []string{"GET /metrics"})
	}
	c.askAll(t, "kvgateway", []string{"GET /mirrors", "POST /mirrors/mirrored/ nonsense",
		"GET /mirrors/mirrored/?range=.&expires-after=0&max-bytes=1000"})
	c.ringkv(t, work, "mirror -replace -json",
		"mirror -replace -yes -json -exclude private/ -from "+c.addrs["kvgateway"]+" config/ tree/")
	c.ringkv(t, work, "promote -json", "promote -json mirrored/")
	c.erase(t)
}

// erase adds the route and the command that erase a key's old values. Each call has an old value to erase.
func (c *cluster) erase(t *testing.T) {
	t.Helper()
	rotate := func() { c.askAll(t, "kvgateway", []string{"PUT /kv/secret old", "PUT /kv/secret new"}) }
	rotate()
	c.await(t, "kvgateway", "POST /erase/secret", `"success":true`) // a node first has to check its clock
	rotate()
	c.askAll(t, "kvgateway", []string{"POST /erase/?key=secret", "POST /erase/"})
	for _, line := range []string{"erase secret", "erase -yes secret", "erase -yes -q secret", "erase -yes -json secret"} {
		rotate()
		c.ringkv(t, t.TempDir(), line, line)
	}
}
