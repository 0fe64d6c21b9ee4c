package clitest

import (
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/inprocess"
)

// noon is now in the tests that play a gateway.
var noon = time.Date(2000, 1, 1, 12, 0, 0, 0, time.UTC)

// Ago returns the version of a write so many minutes before noon.
func Ago(minutes int) record.Version {
	at := record.At(noon.Add(-time.Duration(minutes) * time.Minute))
	return record.Version{HLC: at.HLC, Writer: 7}
}

// ClusterNoon is now in the tests that have a cluster with a past.
var ClusterNoon = inprocess.Epoch.AddDate(0, 0, 1)

// A PastWrite is what a client has done to a key, some minutes before ClusterNoon.
type PastWrite struct {
	Key     string
	Minutes int
	Deletes bool
	Value   string
	kind    string // Content-Type
	Flags   uint64
	ttl     time.Duration
}

// ADay is what happened to some keys until noon.
func ADay() []PastWrite {
	return []PastWrite{
		{Key: "app/db/host", Minutes: 90, Value: "db1.internal"},
		{Key: "app/db/host", Minutes: 20, Deletes: true},
		{Key: "app/db/port", Minutes: 200, Value: "5432"},
		{Key: "app/db/port", Minutes: 18, Value: "5433"},
		{Key: "app/flag", Minutes: 90, Value: "on", kind: "text/plain"},
		{Key: "app/flag", Minutes: 7, Value: "on", kind: "text/html"},
		{Key: "app/new", Minutes: 12, Value: "x"},
		{Key: "app/new", Minutes: 11, Value: "\x1b[31m"},
		{Key: "app/same", Minutes: 200, Value: "same"},
		{Key: "app/same", Minutes: 15, Value: "other"},
		{Key: "app/same", Minutes: 14, Value: "same"},
		{Key: "app/session", Minutes: 62, Value: "s", ttl: 12 * time.Minute}, // deleted when the node runs next, at 11:19:58
		{Key: "app/short", Minutes: 13, Value: "x"},
		{Key: "app/short", Minutes: 12, Deletes: true},
		{Key: "app/still", Minutes: 200, Value: "still"},
		{Key: "food", Minutes: 12, Value: "f"},
		{Key: "twice", Minutes: 90, Value: "1"},
		{Key: "twice", Minutes: 40, Value: "2"},
		{Key: "twice", Minutes: 30, Value: "2"},
	}
}

// ADayOf is the part of ADay whose keys begin with one of the prefixes. It is quicker to replay.
func ADayOf(prefixes ...string) []PastWrite {
	return slices.DeleteFunc(ADay(), func(w PastWrite) bool {
		return !slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(w.Key, prefix) })
	})
}

// WithPast calls body at ClusterNoon, with a cluster that has taken these writes, and keeps 100 minutes of history.
func WithPast(t *testing.T, writes []PastWrite, body func(t *testing.T, c Cluster)) {
	t.Helper()
	InUTC(t)
	options := SmallCluster
	options.NodeArgs = []string{"-history", "100m"}
	WithCluster(t, options, func(t *testing.T, c Cluster) {
		slices.SortStableFunc(writes, func(a, b PastWrite) int { return b.Minutes - a.Minutes })
		for _, w := range writes {
			c.SkipTo(w.Minutes)
			c.Write(w)
		}
		c.SkipTo(0)
		body(t, c)
	})
}

// SkipTo waits until so many minutes before ClusterNoon. The programs are stopped for most of that time, since each idle
// minute would take a tenth of a second of CPU.
func (c Cluster) SkipTo(minutes int) {
	const startUp = 3 * time.Second
	at := ClusterNoon.Add(-time.Duration(minutes) * time.Minute)
	if time.Until(at) > startUp {
		c.Kill(c.T, "g1")
		c.Stop(c.T, "n1")
		time.Sleep(time.Until(at) - startUp)
		c.Start(c.T, "n1")
		c.Start(c.T, "g1")
	}
	time.Sleep(time.Until(at))
}

func (c Cluster) Write(w PastWrite) {
	c.T.Helper()
	switch path := "/kv/" + EscapeKey(w.Key); {
	case w.Deletes:
		c.Send("DELETE", path, "", nil)
	case w.Flags != 0:
		c.Put(fmt.Sprint("/v1", path, "?flags=", w.Flags), "", []byte(w.Value))
	case w.ttl != 0:
		c.Put(fmt.Sprint(path, "?ttl=", w.ttl), w.kind, []byte(w.Value))
	default:
		c.Put(path, w.kind, []byte(w.Value))
	}
}

// ValueOf returns the value of a key, or "" if there is none.
func (c Cluster) ValueOf(key string) string {
	c.T.Helper()
	r := c.Client.Get(c.T.Context(), c.Addr, key)
	if r.Status != http.StatusOK && r.Status != http.StatusNotFound {
		c.T.Fatalf("get %s: %v", key, r)
	}
	return r.Value
}

// Play runs a command, and returns what it prints and its error.
func (c Cluster) Play(cmd cli.Command, args ...string) (out string, err error) {
	out, _, err = c.PlayOver(c.HTTP.Transport, cmd, args...)
	return out, err
}

// PlayOver is play with something between the command and the cluster. It also returns how long the command took.
func (c Cluster) PlayOver(between http.RoundTripper, cmd cli.Command, args ...string) (string, time.Duration, error) {
	gateway, err := client.New(ProgramOf(c.T).Console, c.Addr, "")
	if err != nil {
		c.T.Fatal(err)
	}
	gateway.HTTP.Transport = between
	return runAt(c.T, gateway, cmd, args)
}

func InUTC(t *testing.T) {
	local := time.Local
	time.Local = time.UTC
	t.Cleanup(func() { time.Local = local })
}

var diffLine = regexp.MustCompile(`(?m)^    .*\n`)

// WithoutDiffs returns the output of -p without the lines below its rows.
func WithoutDiffs(out string) string { return diffLine.ReplaceAllString(out, "") }
