package migration_test

import (
	"encoding/base64"
	"fmt"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"ringkv/gateway/formats/rebuild"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/record"
)

// This file has the requests that states_test.go sends in each state, and the rule that judges their responses.
// See expand for the placeholders in their lines.

var presentReads = []string{
	"GET /v1/kv/app/k",
	"GET /v1/kv/app/?recurse",
	"GET /v1/kv/?recurse",
	"GET /v1/kv/?keys&separator=/",
	`PUT /v1/txn [{"KV":{"Verb":"get","Key":"app/k"}}]`,
	getAppTree,
	"GET /kv/app/k",
	"GET /list/app/?values",
	"GET /list/",
	"GET /du",
	"GET /export",
	"GET /export?prefix=app/",
	"GET /export?key=app/k",
	"GET /watch/app/?once",
	"GET /watch/app/k?single&once",
}

var pastReads = []string{
	"GET /at/TIME/v1/kv/app/k",
	"GET /at/TIME/v1/kv/app/?recurse",
	"GET /at/TIME/v1/kv/?recurse",
	"GET /at/TIME/v1/kv/?keys&separator=/",
	"GET /at/TIME/kv/app/k",
	"GET /at/TIME/export",
	"GET /log/app/k?values=100&since=TIME",
	"GET /log/?values=100&since=TIME",
}

// presentWrites store a new value, or delete the key.
var presentWrites = []string{
	"PUT /v1/kv/app/k VALUE",
	`PUT /v1/txn [{"KV":{"Verb":"set","Key":"app/k","Value":"BASE64"}}]`,
	"PUT /kv/app/k VALUE",
	`POST /import?replace {"key":"app/k","value":"VALUE"}`,
	`POST /import/dry-run?replace {"key":"app/k","value":"VALUE"}`,
	`POST /apply/app/ {"keys":[{"key":"app/k","value":"VALUE"VERSION}]}`,
	"DELETE /v1/kv/app/k",
	deleteWiderPrefix,
	deleteAppTree,
	"DELETE /kv/app/k",
}

// pastWrites bring back the value of a past time.
var pastWrites = []string{
	"POST /undo/app/k?to=TIME",
	`POST /undo/app/?to=TIME {"keys":[{"key":"app/k"VERSION}]}`,
	"POST /import?replace EXPORT",
	"POST /import?replace&ORIGIN EXPORT",
	importIfMissing,
}

const (
	getAppTree        = `PUT /v1/txn [{"KV":{"Verb":"get-tree","Key":"app/"}}]`
	deleteAppTree     = `PUT /v1/txn [{"KV":{"Verb":"delete-tree","Key":"app/"}}]`
	deleteWiderPrefix = "DELETE /v1/kv/ap?recurse"
	importIfMissing   = "POST /import EXPORT" // it is sent after a deletion of the key
)

// A recipient is a kind of program to which requests are sent.
type recipient int

const (
	flaggedGateway recipient = iota
	unflaggedGateway
	anyNode
	remoteGateway
	recipients // how many there are
)

var recipientNames = [recipients]string{"gateway with the flags", "gateway without", "node", "?dc= from elsewhere"}

var (
	gatewayRoutes = regexp.MustCompile(`^\w+ /(at|log|undo|apply|watch)/`)
	consulRoutes  = regexp.MustCompile(`^\w+ (/at/[^/]+)?/v1/`)
)

// hasRoute reports whether a request can be sent to this kind of program.
func (to recipient) hasRoute(line string) bool {
	switch to {
	case anyNode:
		return !gatewayRoutes.MatchString(line)
	case remoteGateway: // it redirects other requests to a gateway of the datacenter
		return consulRoutes.MatchString(line) && !gatewayRoutes.MatchString(line)
	}
	return true
}

func (sc *scenario) sendTo(to recipient, line string) *call {
	if to == remoteGateway {
		parts := strings.SplitN(line, " ", 3)
		path, query, _ := strings.Cut(parts[1], "?")
		parts[1] = path + "?dc=dc2&" + query
		line = strings.Join(parts, " ")
	}
	return [recipients]*gateway{sc.flagged, sc.unflagged, sc.aNode, sc.remote}[to].send(line)
}

// What a response shows of app/k, if that isn't a value.
const (
	noValue  = "no value"
	nameOnly = "its name" // a list without values has its folder
	refused  = "a refusal"
	failed   = "a failure"
)

// valuePattern matches the values of newValue, as text and in base64.
var valuePattern = regexp.MustCompile(`val\d{3}|dmFs[\w+/]{4}`)

func isValue(shown string) bool { return strings.HasPrefix(shown, "val") }

// isRefused reports whether a response declines on purpose: the key isn't served here, its owner is unknown, or the
// time is before its history.
func isRefused(c *call) bool {
	return c.Code == http.StatusNotImplemented || c.Code == http.StatusGone || c.Header().Get(rebuild.WaitsHeader) != ""
}

// hasFailed reports whether a response is an error other than a refusal. All nodes and Consul are up, so
// no request may fail.
func hasFailed(c *call) bool {
	return c.Code != http.StatusOK && c.Code != http.StatusNotFound && !isRefused(c)
}

func listsOnlyNames(c *call) bool {
	return strings.Contains(c.line, "keys&separator") || c.line == "GET /list/" || c.line == "GET /du"
}

// shownBy returns what the response to a read shows of app/k. For a log, that is the first value.
func shownBy(c *call) string {
	value := valuePattern.FindString(c.Body.String())
	switch {
	case isRefused(c):
		return refused
	case hasFailed(c):
		return failed
	case listsOnlyNames(c) && strings.Contains(c.Body.String(), `"app/"`):
		return nameOnly
	case value == "":
		return noValue
	case isValue(value):
		return value
	}
	decoded, _ := base64.StdEncoding.DecodeString(value) // the pattern admits only base64
	return string(decoded)
}

var markPattern = regexp.MustCompile(`"in_consul": ?\[`)

// isMarked reports whether a response says that it isn't about the keys that clients see, or that it lacks some.
func isMarked(c *call) bool {
	return c.Header().Get("Ringkv-Warning") != "" || c.Header().Get(httpapi.InConsulHeader) != "" ||
		markPattern.Match(c.Body.Bytes())
}

// A deviation is how a response differs from what clients of /v1/kv/ saw.
type deviation string

const (
	noDeviation deviation = ""
	omitsKey    deviation = "omits"      // a read lacks the key
	showsOther  deviation = "other"      // a read shows something that clients didn't see
	isUnseen    deviation = "unseen"     // a write was accepted, and clients see the same as before
	writesOther deviation = "miswritten" // after a write, clients see neither that nor what was asked for
	hasEffect   deviation = "stored"     // a dry run, or a write that was refused, has changed the key in a store
)

// An observation is a response, with what the rule needs to know about it.
type observation struct {
	*call
	deviation deviation
	detail    string
	// skipsPinnedKey says that a request for a folder has passed over Consul's key under a pinned suffix, as lists did in
	// 0.13. Otherwise such a pin would fail all lists, and cut off the history of all folders.
	skipsPinnedKey bool
}

// isRight is the rule.
func (o observation) isRight() bool {
	switch {
	case hasFailed(o.call), o.deviation == hasEffect:
		return false
	case o.deviation == noDeviation, o.skipsPinnedKey:
		return true
	case isRefused(o.call): // and yet clients see another value than before
		return false
	}
	return isMarked(o.call) && !consulRoutes.MatchString(o.line)
}

// read sends a read, and compares its response with what clients saw at a moment.
func (sc *scenario) read(to recipient, line string, then moment) observation {
	c := sc.sendTo(to, sc.expand(line, then, ""))
	got, want := shownBy(c), then.value
	if isValue(got) && strings.HasPrefix(line, "GET /log/") && got > numberedValue(then.lastValue) {
		got = noValue // the log goes on with later values
	}
	if listsOnlyNames(c) && isValue(want) {
		want = nameOnly
	}
	o := observation{call: c, detail: fmt.Sprintf("shows %s, and clients saw %s", got, want)}
	switch got {
	case want, refused, failed:
	case noValue:
		o.deviation = omitsKey
	default:
		o.deviation = showsOther
	}
	o.skipsPinnedKey = slices.Contains(then.pins, "*/k") && got == noValue && !strings.Contains(line, "app/k")
	return o
}

// write sends a write, and compares what clients see afterwards with what it has asked for. A dry run must store
// nothing, and is then judged by what the same request does without dry-run.
func (sc *scenario) write(to recipient, line string, then moment, before string) (o observation, after string) {
	want := sc.newValue()
	expanded := sc.expand(line, then, want)
	if strings.Contains(strings.ToLower(line), "delete") {
		want = noValue
	} else if slices.Contains(pastWrites, line) {
		want = then.value
	}
	stored, isDryRun := sc.storedVersions(), strings.Contains(line, "/dry-run")
	o.call = sc.sendTo(to, expanded)
	if (isDryRun || isRefused(o.call)) && sc.storedVersions() != stored {
		o.deviation, o.detail = hasEffect, "must store nothing, and has changed the key in ringkv or in Consul"
		return o, sc.visible()
	}
	if isDryRun && !isRefused(o.call) {
		sc.sendTo(to, strings.Replace(expanded, "/dry-run", "", 1))
	}
	after = sc.visible()
	o.detail = fmt.Sprintf("asks for %s. Clients saw %s before, and see %s", want, before, after)
	switch {
	case isRefused(o.call) && after == before, !isRefused(o.call) && after == want:
	case after == before:
		o.deviation = isUnseen
		o.skipsPinnedKey = slices.Contains(sc.pins, "*/k") && isMarked(o.call) && (line == deleteWiderPrefix || line == deleteAppTree)
	default:
		o.deviation = writesOther
	}
	return o, after
}

// versions are those of app/k in both stores. They change with each write, even if clients don't see it.
type versions struct {
	inRingkv record.Version
	inConsul uint64
}

func (sc *scenario) storedVersions() versions {
	held := sc.nodes.Held("app/k")
	sc.consul.mu.Lock()
	defer sc.consul.mu.Unlock()
	return versions{held.Known(), sc.consul.written["app/k"]}
}

// expand replaces the placeholders in the line of a request. TIME, EXPORT and ORIGIN are those of the moment. VALUE and
// BASE64 are the value. VERSION is the member of a change that has ringkv's present version of the key, if there is one.
func (sc *scenario) expand(line string, then moment, value string) string {
	version := ""
	if strings.Contains(line, "VERSION") {
		if held := sc.nodes.Held("app/k"); held.Exists() {
			version = fmt.Sprintf(`,"version":"%s"`, held.Known())
		}
	}
	return strings.NewReplacer("TIME", then.time.Format(time.RFC3339Nano), "EXPORT", then.export, "ORIGIN", then.origin(),
		"VALUE", value, "BASE64", base64.StdEncoding.EncodeToString([]byte(value)), "VERSION", version).Replace(line)
}

// sendAllRequests sends each request to each program that has its route, and those about the past for each moment.
func (sc *scenario) sendAllRequests(s *survey) {
	s.states++
	sc.startRemote("*")
	state := sc.state()
	each := func(lines []string, moments []moment, send func(recipient, string, moment) observation) {
		for _, line := range lines {
			for to := range recipients {
				for _, then := range moments {
					// Only a backup's manifest says that its keys were shadowed. A plain export is imported as it is.
					hasFile := then.export != "" && (len(then.pins) == 0 || strings.Contains(line, "ORIGIN"))
					if sc.serves(to) && to.hasRoute(line) && (hasFile || !strings.Contains(line, "EXPORT")) {
						s.add(sc, cell{state.String(), sc.rowName(line, then), to}, then, send(to, line, then))
					}
				}
			}
		}
	}
	present := []moment{sc.now()}
	each(presentReads, present, sc.read)
	each(pastReads, sc.moments, sc.read)

	visible, isReset := "", false
	write := func(to recipient, line string, then moment) (o observation) {
		if !isReset {
			sc.flagged.send("PUT /v1/kv/app/k " + sc.newValue())
			visible = sc.visible()
		}
		if line == importIfMissing {
			sc.flagged.send("DELETE /v1/kv/app/k")
			sc.flagged.send("DELETE /kv/app/k")
			visible = sc.visible()
		}
		o, visible = sc.write(to, line, then, visible)
		isReset = isRefused(o.call) && line != importIfMissing
		return o
	}
	each(presentWrites, present, write)
	each(pastWrites, sc.moments, write)
}

// rowName returns the name of a request in the golden files. It tells the times before the last step from those after.
func (sc *scenario) rowName(line string, then moment) string {
	parts := strings.SplitN(line, " ", 3)
	name := parts[0] + " " + parts[1]
	if verb := verbPattern.FindStringSubmatch(line); verb != nil {
		name += " " + verb[1]
	} else if strings.HasSuffix(line, "EXPORT") {
		name += " EXPORT"
	}
	if then.steps < len(sc.played) {
		name += " (earlier)"
	}
	return name
}

var verbPattern = regexp.MustCompile(`"Verb":"([\w-]+)"`)

// A survey collects the responses in all states.
type survey struct {
	t              *testing.T
	states, checks int
	cells          cells
	faults         map[string][]string // examples, by the kind of wrong response
}

func newSurvey(t *testing.T) *survey {
	return &survey{t: t, cells: cells{}, faults: map[string][]string{}}
}

func (s *survey) add(sc *scenario, at cell, then moment, o observation) {
	s.checks++
	result := fmt.Sprint(o.Code)
	if o.deviation != noDeviation {
		result += "-" + string(o.deviation)
	}
	if isMarked(o.call) && !isRefused(o.call) {
		result += "!"
	}
	s.cells.add(at, result)
	if !o.isRight() {
		fault := fmt.Sprintf("%s = %s (%s)", at.request, result, recipientNames[at.to])
		s.faults[fault] = append(s.faults[fault], fmt.Sprintf("%s, time after %d steps: %s", sc, then.steps, o.detail))
	}
}

// reportFaults reports each kind of wrong response once, with its shortest example.
func (s *survey) reportFaults() {
	s.t.Logf("%d states, %d checks", s.states, s.checks)
	for _, fault := range slices.Sorted(maps.Keys(s.faults)) {
		shortest := slices.MinFunc(s.faults[fault], func(a, b string) int { return len(a) - len(b) })
		s.t.Errorf("%s, %d times, such as\n\t%s", fault, len(s.faults[fault]), shortest)
	}
}
