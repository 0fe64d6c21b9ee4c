package inprocess_test

import (
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"ringkv/gateway/formats/changeset"
	"ringkv/gateway/formats/rollout"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// A rolloutDriver uses /rollouts/ at g1, for the machines m1 and m2.
type rolloutDriver struct {
	*inprocess.Cluster
	t    *testing.T
	http *http.Client
}

func newRolloutDriver(t *testing.T, c *inprocess.Cluster) rolloutDriver {
	return rolloutDriver{c, t, &http.Client{Transport: &http.Transport{DialContext: c.DialContext}}}
}

func (d rolloutDriver) expect(status int, method, path, body string) string {
	d.t.Helper()
	r := d.Client.Do(d.t.Context(), method, d.Address(d.t, "g1"), path, &body)
	if r.Status != status {
		d.t.Fatalf("%s %s = %v, want status %d", method, path, r, status)
	}
	return r.Text
}

// change returns a change of a key's present version.
func (d rolloutDriver) change(key, value string) changeset.Change {
	version, _ := record.ParseVersion(d.Client.Get(d.t.Context(), d.Address(d.t, "g1"), key).Version)
	return changeset.Change{Key: key, Version: version, Value: []byte(value)}
}

func planOf(changes ...changeset.Change) string {
	body, _ := json.Marshal(rollout.Plan{Service: "web", Machines: []string{"m1", "m2"}, Waves: []int{1, 1},
		Change: changeset.Encode(changes)})
	return string(body)
}

// reach shows some changes to m1, and returns the path of the rollout.
func (d rolloutDriver) reach(folder string, changes ...changeset.Change) (path string) {
	d.t.Helper()
	var s rollout.Status
	if err := json.Unmarshal([]byte(d.expect(200, "POST", "/rollouts/"+folder, planOf(changes...))), &s); err != nil {
		d.t.Fatal(err)
	}
	path = "/rollouts/" + folder + "?id=" + s.ID
	d.expect(200, "PUT", path, `{"reached":1}`)
	return path
}

var versionMembers = regexp.MustCompile(`,"CreateIndex":\d+,"ModifyIndex":\d+,"ModifyTime":"[^"]*"`)

// read returns the elements of all pages of a response without their versions, and its index.
func (d rolloutDriver) read(path string) (elements string, index uint64) {
	for next := ""; ; {
		resp, err := d.http.Get("http://" + d.Address(d.t, "g1") + path + next)
		if err != nil {
			d.t.Fatal(err)
		}
		body, err := io.ReadAll(resp.Body)
		if _ = resp.Body.Close(); err != nil || (resp.StatusCode != 200 && resp.StatusCode != 404) {
			d.t.Fatalf("GET %s = %s, %s, %v", path, resp.Status, body, err)
		}
		elements = strings.Trim(elements+","+strings.Trim(versionMembers.ReplaceAllString(string(body), ""), "[]\n"), ",")
		index, _ = strconv.ParseUint(resp.Header.Get("X-Consul-Index"), 10, 64)
		if next = resp.Header.Get("X-Consul-NextToken"); next == "" {
			return elements, index
		}
		next = "&next_token=" + next
	}
}

// A repeatedQuery is a client of m1 that always sends its last index.
type repeatedQuery struct {
	merged       bool // the list covers all keys of Consul, too
	path, answer string
	index        uint64
}

// ask checks that the index rises if the answer changes, never falls, and lets the next query wait.
func (q *repeatedQuery) ask(d rolloutDriver) string {
	path := "/as/m1/v1/kv/" + q.path
	consulBefore := q.consulIndex(d)
	answer, first := d.read(path)
	if q.index == 0 { // the first index of an empty list changes once, which the first try allows
		q.answer, q.index = answer, first
	}
	for try := 0; try < 2 && !strings.Contains(path, "per_page"); try++ {
		began := time.Now()
		got, index := d.read(fmt.Sprint(path, "&wait=10ms&index=", q.index))
		hasWaited := index == q.index && time.Since(began) >= 10*time.Millisecond
		mustWait := try == 1 && q.consulIndex(d) == consulBefore
		if got != answer || index < q.index || (index == q.index && got != q.answer) || (mustWait && !hasWaited) {
			d.t.Fatalf("%s, try %d: after %.300s at index %d comes %.300s at index %d, within %v. Want %.300s", path, try,
				q.answer, q.index, got, index, time.Since(began), answer)
		}
		q.answer, q.index = got, index
	}
	return answer
}

// consulIndex returns the index of Consul's part of the list, or 0 if it has none. Nodes write their high-water marks
// and the ownership table there at times of their own, which rightly ends a wait.
func (q *repeatedQuery) consulIndex(d rolloutDriver) uint64 {
	if !q.merged {
		return 0
	}
	_, meta, err := d.ConsulClient(d.t, inprocess.ConsulAddress).KV().Keys("", "", nil)
	if err != nil {
		d.t.Fatal(err)
	}
	return meta.LastIndex
}

func TestAReachedMachineSeesWhatTheCommitStores(t *testing.T) {
	tier.CI(t)
	inprocess.Test(t, inprocess.Options{Static: true}, rollOutRandomPlans)
}

// Lists are then streamed from the nodes, in several pages.
func TestARolloutInAFolderThatIsTooLargeForTheCache(t *testing.T) {
	tier.CI(t)
	inprocess.Test(t, inprocess.Options{Static: true, Nodes: 1, Replicas: 1, GatewayArgs: []string{"-folder-cache", "1MiB"}},
		func(t *testing.T, c *inprocess.Cluster) {
			d, list := newRolloutDriver(t, c), repeatedQuery{path: "app/?recurse"}
			var changes []changeset.Change
			for i := range 300 {
				key := fmt.Sprint("app/", i)
				c.Store(t, "g1", inprocess.Keys{key: strings.Repeat("v", 2000)})
				if changes = append(changes, d.change(key+"-new", "new")); i%2 == 0 {
					changes = append(changes, changeset.Change{Key: key, Version: d.change(key, "").Version, Delete: true})
				}
			}
			list.ask(d)
			d.reach("app/", changes...)
			shown := list.ask(d)
			d.expect(200, "POST", "/apply/app/", string(changeset.Encode(changes)))
			if stored, _ := d.read("/v1/kv/" + list.path); shown != stored || list.ask(d) != stored {
				t.Errorf("m1 saw %d bytes and sees %d, want the same %d", len(shown), len(list.answer), len(stored))
			}
		})
}

func TestARolloutCostsOtherRequestsNothing(t *testing.T) {
	inprocess.Test(t, inprocess.Options{Static: true, Nodes: 1, Replicas: 1}, func(t *testing.T, c *inprocess.Cluster) {
		d := newRolloutDriver(t, c)
		cost := func(address string) float64 { // no time passes, so nothing happens in the background
			time.Sleep(time.Second + time.Microsecond)
			before := sumOfMetric(t, c, "ringkv_wire_server_requests_total", "n1")
			d.expect(200, "PUT", address+"/v1/kv/app/b", time.Now().String())
			d.expect(200, "GET", address+"/v1/kv/app/b", "")
			d.expect(200, "GET", address+"/v1/kv/app/?recurse&per_page=9", "")
			return sumOfMetric(t, c, "ringkv_wire_server_requests_total", "n1") - before
		}
		cost("/as/m1") // the gateway notes the writer, and begins to watch the rollouts
		usual, ofMachine := cost(""), cost("/as/m1")
		d.reach("app/", d.change("app/a", "new"))
		if during := cost(""); usual != 4 || during != usual || ofMachine != usual {
			t.Errorf("the node gets %v requests, %v for a machine, and %v during a rollout, want 4", usual, ofMachine, during)
		}
	})
}

func rollOutRandomPlans(t *testing.T, c *inprocess.Cluster) {
	d, random := newRolloutDriver(t, c), rand.New(rand.NewPCG(1, 2))
	keys := strings.Fields("app/a app/a/b app/a/c app/ab app/b/a app/b/c/d app/c app/z/z")
	c.Store(t, "g1", inprocess.Keys{"apple": "beside the folder"})
	var queries []*repeatedQuery
	for _, key := range keys {
		queries = append(queries, &repeatedQuery{path: key + "?stale"})
	}
	for _, prefix := range []string{"", "app/", "app/a", "app/z/"} {
		for _, kind := range []string{"recurse", "keys", "keys&separator=/", "recurse&per_page=2",
			"keys&separator=/&per_page=1"} {
			queries = append(queries, &repeatedQuery{path: prefix + "?" + kind})
		}
	}
	for round := range 24 {
		var changes []changeset.Change
		for _, i := range random.Perm(len(keys))[:1+random.IntN(len(keys))] {
			if random.IntN(3) == 0 {
				d.expect(200, "PUT", fmt.Sprint("/v1/kv/", keys[i], "?ttl=1h&flags=", round), "stored")
			}
			change := d.change(keys[i], strings.Repeat(fmt.Sprintln("line", round), random.IntN(3)))
			if random.IntN(3) == 0 {
				change.Value, change.Delete = nil, true
			}
			changes = append(changes, change)
		}
		path, commits := d.reach("app/", changes...), round%3 != 0
		if round%4 == 0 { // an ordinary write wins
			d.expect(200, "PUT", "/as/m1/v1/kv/"+changes[0].Key, fmt.Sprint("theirs ", round))
			changes = changes[1:]
		}
		shown := map[string]string{}
		for _, q := range queries {
			shown[q.path] = q.ask(d)
			stored, _ := d.read("/v1/kv/" + q.path)
			if other, _ := d.read("/as/m2/v1/kv/" + q.path); other != stored {
				t.Fatalf("round %d: m2 sees %s as %s, want %s", round, q.path, other, stored)
			}
		}
		compare := func() {
			for _, q := range queries {
				stored, _ := d.read("/v1/kv/" + q.path)
				if now := q.ask(d); now != stored || (commits && shown[q.path] != stored) {
					t.Fatalf("round %d: m1 saw %s as\n%s and sees\n%s, want\n%s", round, q.path, shown[q.path], now, stored)
				}
			}
		}
		if commits {
			d.expect(200, "POST", "/apply/app/", string(changeset.Encode(changes)))
			compare()
		}
		d.expect(200, "DELETE", path, "")
		compare()
	}
}

func TestRolloutRoutes(t *testing.T) {
	tier.CI(t)
	inprocess.Test(t, inprocess.Options{Nodes: 1, Replicas: 1,
		GatewayArgs: []string{"-from-consul", "old/a/"}},
		func(t *testing.T, c *inprocess.Cluster) {
			d := newRolloutDriver(t, c)
			d.expect(200, "PUT", "/v1/kv/old/a/k", "in Consul")
			for _, folder := range []string{"old/", "old/a/", ""} {
				d.expect(501, "POST", "/rollouts/"+folder, planOf(d.change(folder+"b", "new")))
			}
			for _, path := range []string{"/as/m1//kv/a", "/as/m1//v1/kv/a", "/as//v1/kv/a", "/as/v1/kv/a", "/as/m1"} {
				d.expect(501, "GET", path, "")
			}
			if r := c.Client.Do(t.Context(), "GET", c.Address(t, "n1"), "/as/m1/v1/kv/?keys", nil); r.Status != 501 {
				t.Errorf("a node answers a machine with %v", r)
			}
			d.expect(400, "POST", "/rollouts/app/?dryrun", planOf(d.change("app/a", "new")))
			d.expect(400, "POST", "/rollouts/app/", planOf(d.change("other/a", "new")))

			// Sessions, locks and transactions work at a machine's address, and see the stored keys.
			session, _, err := c.ConsulClient(t, "http://"+c.Address(t, "g1")+"/as/m1").Session().CreateNoChecks(nil, nil)
			if err != nil {
				t.Fatal(err)
			}
			d.expect(200, "PUT", "/as/m1/v1/kv/app/leader?acquire="+session, "m1")
			d.expect(409, "POST", "/rollouts/app/", planOf(d.change("app/leader", "new")))
			merged := repeatedQuery{path: "?recurse", merged: true}
			before := merged.ask(d)
			path := d.reach("app/", d.change("app/a", "new"))
			d.expect(200, "PUT", "/as/m1/v1/txn", `[{"KV":{"Verb":"check-not-exists","Key":"app/a"}}]`)
			if got, _ := d.read("/as/m1/v1/kv/app//a?raw"); got != "new" || !strings.Contains(merged.ask(d), `"app/a"`) {
				t.Errorf("after a redirect, m1 reads %q, and its list is %s", got, merged.answer)
			}

			d.expect(409, "POST", "/rollouts/app/b/", planOf(d.change("app/b/a", "new")))
			for i := range 31 {
				d.reach(fmt.Sprint(i, "/"), d.change(fmt.Sprint(i, "/a"), "new"))
			}
			d.expect(409, "POST", "/rollouts/last/", planOf(d.change("last/a", "new")))
			if n := strings.Count(merged.ask(d), `/a"`); n != 32 {
				t.Errorf("m1 sees the keys of %d rollouts, want 32", n)
			}
			time.Sleep(rollout.Lease)
			d.expect(409, "PUT", path, `{"reached":2}`)
			if after := merged.ask(d); after != before {
				t.Errorf("after the leases, m1 sees %s, want %s", after, before)
			}
		})
}
