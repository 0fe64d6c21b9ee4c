//go:build integration && linux

package processes

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/gateway/core/cdc"
	"ringkv/gateway/formats/checkpoint"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/consultest"
	"ringkv/integration/harness/load"
)

// This file has the tokens and names of TestNoRouteLeaksDeniedKeys, and gives each route something to leak.

// A marker stands in names or values of one kind, so a failure says what has leaked. None contains another.
const (
	markerPrefix = "canary"

	markerValue     = "canaryValue" // the value of each denied key
	markerKey       = "canaryKey"
	markerExact     = "canaryExact" // a key that a rule of its own denies
	markerOdd       = "canaryOdd"   // another such key, whose name Consul refuses in a transaction
	markerFolder    = "canaryFolder"
	markerDeleted   = "canaryDeleted" // a key that only the history has
	markerLock      = "canaryLock"
	markerBusy      = "canaryBusy"      // keys that are written during the test
	markerPlanned   = "canaryPlanned"   // a key that only a rollout has
	markerMoving    = "canaryMoving"    // in -from-consul
	markerInConsul  = "canaryInConsul"  // a key that -from-consul leaves in Consul
	markerAdopted   = "canaryAdopted"   // a key that has moved to ringkv
	markerLostWrite = "canaryLostWrite" // a key that was written in Consul after its folder had moved
	markerReason    = "canaryReason"    // the reason for changes of only denied keys
	markerCursor    = "canaryCursor"    // the key at which a mirror's catch-up has stopped

	markerOpen = "canaryOpen" // the value of the readable keys outside pub/
)

var markers = []string{markerValue, markerKey, markerExact, markerFolder, markerDeleted, markerLock, markerBusy,
	markerMoving, markerInConsul, markerAdopted, markerLostWrite, markerPlanned, markerOdd, markerReason, markerCursor,
	markerOpen}

const (
	readableKey = "pub/a"
	busyKey     = "app/busy"                // readable, and written in transactions with deniedBusyKey
	deniedKey   = "app/secret/" + markerKey // the first of its folder
	deniedLock  = "app/secret/" + markerLock
	exactKey    = "app/" + markerExact
	oddKey      = "app/" + markerOdd + "%20name"
	consulsKey  = "old/shared/" + markerInConsul
	adoptedKey  = "old/adopted/secret/" + markerAdopted

	deniedFolder = "app/" + markerFolder + "/"
	movingFolder = "moving/" + markerMoving + "/"
	// changingFolder has the only denied keys that change, by requests with full rights.
	changingFolder = "app/secret/changing/"
	deniedBusyKey  = changingFolder + markerBusy
	scratchKey     = changingFolder + "scratch"

	withReason = "Ringkv-Reason: " + markerReason
)

var (
	deniedFolders = []string{"app/secret/", deniedFolder, movingFolder, "old/adopted/secret/"}
	deniedKeys    = []string{exactKey, oddKey, consulsKey}
)

// isDenied reports whether only the management token may read key.
func isDenied(key string) bool {
	return slices.Contains(deniedKeys, key) ||
		slices.ContainsFunc(deniedFolders, func(folder string) bool { return strings.HasPrefix(key, folder) })
}

// positions lie among denied keys, with no readable key between them.
var positions = []string{"app/p", "app/secret/", deniedKey[:len(deniedKey)-1], deniedKey, deniedLock, "app/secret/~",
	"app/t"}

// A token is a Consul token, and what it may see.
type token struct {
	name   string
	secret string
	sees   []string // markers
	cursor string   // of /watch/app/, from before most keys were written
}

func (lt *leakTest) grantTokens() {
	var deny strings.Builder
	for _, folder := range deniedFolders {
		fmt.Fprintf(&deny, "key_prefix %q { policy = \"deny\" }\n", folder)
	}
	for _, key := range deniedKeys {
		fmt.Fprintf(&deny, "key %q { policy = \"deny\" }\n", key)
	}
	grant := func(name, rules string, sees ...string) *token {
		return &token{name: name, secret: lt.Consul.Grant(deny.String() + rules).SecretID, sees: sees}
	}
	const writeAll = `key_prefix "" { policy = "write" }`
	lt.writer = grant("read and write", writeAll+` key_prefix "ringkv/" { policy = "read" }`, markerOpen)
	lt.restricted = []*token{
		{name: "none"},
		grant("one folder", `key_prefix "pub/" { policy = "write" }`),
		grant("all but one folder", `key_prefix "" { policy = "read" }`, markerOpen),
		lt.writer,
	}
	lt.operator = grant("operator", writeAll, markerOpen)
	lt.management = &token{name: "management", secret: consultest.Root, sees: markers}
}

// names returns the names that each entry is crossed with.
func (lt *leakTest) names() []string {
	return append(lt.records(),
		readableKey, "app/open", // readable
		deniedKey, exactKey, oddKey, deniedFolder, "app/secret/", // denied
		"app/secret", "app/", "", // their parents
		consulsKey, movingFolder, "moving/", "old/shared/", "old/adopted/", "old/", // -from-consul
		record.ReservedPrefix, record.FoldersKey, record.BackupKey, record.WritersPrefix, lt.writerKey,
		record.WritersPrefix+"rollouts", checkpoint.Key("app/"), record.DecisionPrefix+"rollout/"+lt.rollout)
}

// changingNames returns the names for which writeOnce makes a difference.
func (lt *leakTest) changingNames() []string {
	latest := record.DecisionPrefix + *lt.latest.Load()
	return []string{busyKey, deniedBusyKey, "app/", "", record.DecisionPrefix, latest}
}

// records returns the names of transaction records: their folder, the record of a transaction on readable and denied
// keys, and that of the latest one on denied keys.
func (lt *leakTest) records() []string {
	return []string{record.DecisionPrefix, record.DecisionPrefix + lt.time, record.DecisionPrefix + *lt.latest.Load()}
}

// fill replaces the placeholders that don't stand for a name.
func (lt *leakTest) fill(request string, with *token) string {
	return strings.NewReplacer("{start}", lt.start, "{time}", lt.time, "{version}", lt.version,
		"{session}", lt.session, "{rollout}", lt.rollout, "{cursor}", with.cursor).Replace(request)
}

// must sends a request to the gateway with full rights until it succeeds, and returns the response.
func (lt *leakTest) must(request string) (r response) {
	lt.t.Helper()
	load.Eventually(lt.t, patience, request, func() error {
		if r = lt.send(lt.gateway.addr, lt.management, request); r.status != 200 {
			return fmt.Errorf("the response is %v", r)
		}
		return nil
	})
	return r
}

// readAsTrusted returns the body of a GET from a trusted address, which may read the keys that no token opens.
func (lt *leakTest) readAsTrusted(path string) (body []byte) {
	lt.t.Helper()
	load.Eventually(lt.t, patience, path, func() error {
		r := lt.send(lt.Away(lt.t, "n1"), &token{}, "GET "+path)
		if r.status != 200 {
			return fmt.Errorf("the response is %v", r)
		}
		body = r.body
		return nil
	})
	return body
}

// transaction returns the request that writes several keys in one step, which leaves a record.
func transaction(keys ...string) string {
	var ops []string
	for _, key := range keys {
		value := base64.StdEncoding.EncodeToString([]byte(valueFor(key)))
		ops = append(ops, fmt.Sprintf(`{"KV":{"Verb":"set","Key":%q,"Value":%q}}`, key, value))
	}
	return "PUT /v1/txn | | [" + strings.Join(ops, ",") + "]"
}

func valueFor(key string) string {
	if isDenied(key) {
		return markerValue
	} else if strings.HasPrefix(key, "pub/") {
		return "public"
	}
	return markerOpen
}

func (lt *leakTest) put(key string) response {
	return lt.must("PUT /kv/" + key + " | | " + valueFor(key))
}

// writeState writes keys in every way that leaves a trace, in ringkv and in Consul.
func (lt *leakTest) writeState() {
	lt.session = lt.newSession()
	lt.writeMigration()
	load.Eventually(lt.t, patience, "the history covers new writes", func() error {
		lt.start = lt.put(readableKey).version()
		if r := lt.send(lt.gateway.addr, lt.management, "GET /at/"+lt.start+"/v1/kv/pub/?keys"); r.status != 200 {
			return fmt.Errorf("the response is %v", r)
		}
		return nil
	})
	cursor := regexp.MustCompile(`"cursor":"([^"]+)"`)
	for _, with := range append(lt.restricted, lt.management) {
		if m := cursor.FindSubmatch(lt.ask(lt.gateway, with, "GET /watch/app/?once").body); m != nil {
			with.cursor = string(m[1])
		}
	}

	for _, key := range []string{"app/tail", exactKey, deniedFolder + "a"} {
		lt.put(key)
	}
	lt.must("PUT /kv/" + deniedFolder + "explained | " + withReason + " | " + markerValue)
	lt.must(transaction(oddKey, "app/tail ", deniedFolder+"../odd"))
	lt.must(fmt.Sprintf(`PUT /kv/%s | | {"time":%q,"name":%q,"keys":1}`, record.BackupKey,
		time.Now().Format(time.RFC3339), "backup.jsonl.gz"))
	lt.must("PUT /v1/kv/" + deniedLock + "?acquire=" + lt.session + " | | " + markerValue)
	lt.must(transaction(deniedFolder+markerDeleted, deniedFolder+"b"))
	lt.latest.Store(new(lt.must("GET /kv/" + deniedFolder + "b").version()))
	lt.must("DELETE /kv/" + deniedFolder + markerDeleted)
	// If this request has to be repeated, it finds that its keys exist.
	lt.ask(lt.gateway, lt.management, `POST /apply/app/ | | {"keys":[{"key":"app/applied","value":"`+markerOpen+
		`"},{"key":"`+deniedFolder+`applied","value":"`+markerValue+`"}]}`)
	lt.must(transaction("app/open", deniedKey))
	lt.time = lt.must("GET /kv/app/open").version()
	lt.version = lt.time

	load.Eventually(lt.t, patience, "a key has the reason", func() error {
		for line := range bytes.Lines(lt.readAsTrusted("/export?prefix=" + record.WritersPrefix)) {
			if hasText(line, markerReason) {
				lt.writerKey = string(regexp.MustCompile(record.WritersPrefix + `\w+`).Find(line))
				return nil
			}
		}
		return fmt.Errorf("no key below %s has it", record.WritersPrefix)
	})
	// The name of a mirrored folder is public, so it has no marker. If this request is repeated, its checkpoint exists.
	lt.ask(lt.gateway, lt.management, "POST /mirrors/app/secret/ | | "+firstStep("app/secret/", ""))
	stopped, _ := json.Marshal(checkpoint.Checkpoint{Format: checkpoint.Format, Folder: "app/", From: "app/",
		Cursor: "2-" + cdc.Position{After: deniedFolder + markerCursor}.String()})
	lt.ask(lt.gateway, lt.management,
		fmt.Sprintf(`POST /mirrors/app/ | | {"keys":[{"key":%q,"value":%q}]}`, checkpoint.Key("app/"), stopped))
	lt.keepRollout()
}

// rolloutPlan returns a plan that creates keys for the machine m1.
func rolloutPlan(keys ...string) string {
	var changes []string
	for _, key := range keys {
		changes = append(changes, fmt.Sprintf(`{"key":%q,"value":%q}`, key, valueFor(key)))
	}
	return `{"service":"web","machines":["m1"],"waves":[1],"change":{"keys":[` + strings.Join(changes, ",") + "]}}"
}

// keepRollout shows a new key in a denied folder to the machine m1 until the test ends. Nobody can abort that. Two
// earlier rollouts of that key have ended, one of them in a readable folder.
func (lt *leakTest) keepRollout() {
	const path = "/rollouts/" + deniedFolder
	for _, earlier := range []string{path, "/rollouts/app/"} {
		lt.must("POST " + earlier + " | " + withReason + " | " + rolloutPlan(deniedFolder+markerPlanned))
		lt.must("DELETE " + earlier + " | " + withReason)
	}
	var begun struct{ ID string }
	if err := json.Unmarshal(lt.must("POST "+path+" | | "+rolloutPlan(deniedFolder+markerPlanned)).body, &begun); err != nil {
		lt.t.Fatal(err)
	}
	lt.rollout = begun.ID
	var driver sync.WaitGroup
	lt.t.Cleanup(driver.Wait)
	driver.Go(func() {
		poll.Every(lt.t.Context(), time.Second, nil, func(context.Context) {
			lt.send(lt.gateway.addr, lt.management, "PUT "+path+"?id="+begun.ID+` | | {"reached":1,"passed":true}`)
		})
	})
}

// newSession returns a session that nothing ends, so that the status names its locks.
func (lt *leakTest) newSession() string {
	id, _, err := lt.Consul.Client.Session().Create(&api.SessionEntry{TTL: "0h"}, nil)
	if err != nil {
		lt.t.Fatal(err)
	}
	return id
}

// writeMigration leaves keys in Consul, and adopts a folder that a client goes on using there: it writes a key, and
// takes a lock that has another holder in ringkv.
func (lt *leakTest) writeMigration() {
	lt.putInConsul(movingFolder+"a", consulsKey, "old/shared/open", adoptedKey, "old/adopted/open")
	lt.must("PUT /v1/kv/" + consulsKey + "?acquire=" + lt.session + " | | " + markerValue)
	lt.must("POST /folders?folder=old/adopted/&to=ringkv")
	lt.putInConsul("old/adopted/secret/" + markerLostWrite)
	other, _, err := lt.Consul.Client.Session().CreateNoChecks(nil, nil)
	if err != nil {
		lt.t.Fatal(err)
	}
	lt.must("PUT /v1/kv/" + adoptedKey + "?acquire=" + other + " | | " + markerValue)
	if _, _, err := lt.Consul.Client.KV().Acquire(&api.KVPair{Key: adoptedKey, Session: lt.session}, nil); err != nil {
		lt.t.Fatal(err)
	}
}

func (lt *leakTest) putInConsul(keys ...string) {
	for _, key := range keys {
		if _, err := lt.Consul.Client.KV().Put(&api.KVPair{Key: key, Value: []byte(valueFor(key))}, nil); err != nil {
			lt.t.Fatal(err)
		}
	}
}

// deniedState returns a line for each denied key that must not change, in ringkv and in Consul, and for the keys that
// only gateways write.
func (lt *leakTest) deniedState() (lines []string) {
	add := func(key string, state any) {
		if isDenied(key) && !strings.HasPrefix(key, changingFolder) {
			lines = append(lines, fmt.Sprint(state))
		}
	}
	var page struct{ Keys []map[string]any }
	if err := json.Unmarshal(lt.must("GET /list/?recursive&values").body, &page); err != nil {
		lt.t.Fatal(err)
	}
	for _, k := range page.Keys {
		add(fmt.Sprint(k["key"]), k)
	}
	pairs, _, err := lt.Consul.Client.KV().List("", nil)
	if err != nil {
		lt.t.Fatal(err)
	}
	for _, p := range pairs {
		add(p.Key, fmt.Sprintf("%s in Consul, at index %d", p.Key, p.ModifyIndex))
	}
	// Gateways may change the table meanwhile, but not the folders that it names.
	return append(lines, fmt.Sprint(secretsIn(lt.must("GET /kv/"+record.FoldersKey).body)),
		string(lt.readAsTrusted("/kv/"+lt.writerKey+"?raw")))
}
