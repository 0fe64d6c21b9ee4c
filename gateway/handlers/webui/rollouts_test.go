//go:build unix

package webui_test

import (
	"bytes"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"testing"

	"ringkv/gateway/formats/changeset"
	"ringkv/gateway/formats/rollout"
)

// Whoever is on call sees what a rollout changes and where, as far as their token allows, and can abort it.
func TestRollouts(t *testing.T) {
	b := startBrowser(t)
	runAll(t, b, false, map[string]func(*operator){
		"1,000 keys and machines": seesLargeRollout,
		"a later rollout":         abortsNoLaterRollout,
	})
	runAll(t, b, true, map[string]func(*operator){"with tokens": abortsRollout})
}

// catalog stands for Consul's catalog, which lists web-0001 to the token "writer", and nothing to others.
type catalog struct{}

func (catalog) Send(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	var instances []map[string]string
	if r.Header.Get("X-Consul-Token") == "writer" {
		instances = append(instances, map[string]string{"Node": "web-0001"})
	}
	err := json.NewEncoder(w).Encode(instances)
	return w.Result(), err
}

// drive sends a request to the rollout of app/ as its driver does.
func (o *operator) drive(method, query string, body any) (status rollout.Status) {
	o.t.Helper()
	text, err := json.Marshal(body)
	o.must(err)
	r := httptest.NewRequestWithContext(o.ctx, method, o.home+"/rollouts/app/"+query, bytes.NewReader(text))
	r.Header.Set("X-Consul-Token", "driver")
	w := httptest.NewRecorder()
	o.router.ServeHTTP(w, r)
	if err := json.Unmarshal(w.Body.Bytes(), &status); err != nil || w.Code != http.StatusOK {
		o.t.Fatalf("%s %s = %d %s", method, r.URL, w.Code, w.Body)
	}
	return status
}

// startRollout rolls out new keys of app/ to all but one of some machines, and returns the driver's query.
func (o *operator) startRollout(keys []string, reached int) string {
	o.t.Helper()
	var changes []changeset.Change
	for _, key := range keys {
		changes = append(changes, changeset.Change{Key: key, Value: []byte("planned")})
	}
	query := "?id=" + o.drive("POST", "", rollout.Plan{Service: "web", Machines: numbered("web-", reached+1),
		Waves: []int{reached, 1}, Change: changeset.Encode(changes)}).ID
	o.drive("PUT", query, rollout.Progress{Reached: reached})
	return query
}

func seesLargeRollout(o *operator) {
	query := o.startRollout(numbered("app/<img>", 1000), 1000)
	o.onLoad(fastTimers)
	o.visit("")
	o.shows("#rollouts", "Keys: <img>0000, <img>0001, <img>0002, <img>0003, <img>0004 and 995 more")
	o.shows("#rollouts", "Machines with the change: web-0000, web-0001, web-0002, web-0003, web-0004 and 995 more")
	o.activate("and 995 more")
	o.shows("#rollouts .names", "<img>0999")
	o.check(`$('#rollouts').offsetHeight < 400 && document.images.length === 0`)
	o.await(`requests.filter((url) => url === 'rollouts').length > 3`)
	o.check(`requests.filter((url) => url === 'rollouts?machines').length === 1`)

	o.run(`window.canned = { rollouts: [] }`) // as after a failed poll
	o.await(`$('#rollouts').children.length === 0`)
	o.run(`window.canned = { 'rollouts?machines': 'no list' }`)
	o.shows("#rollouts", "Machines with the change: can't load them")
	o.run(`delete window.canned`)
	o.shows("#rollouts", "web-0004 and 995 more")

	o.activate("Abort rollout")
	o.drive("PUT", query, rollout.Progress{Reached: 1001, Held: 1001, Passed: true})
	o.shows("#rollouts", "web-0004 and 996 more")
	o.hasFocusOn("Cancel")
	o.click("#rollouts .save")
	o.shows("#rollouts .confirm", "Nothing was aborted: all waves have passed")
	o.press("Escape")
	o.check(`!$('#rollouts').innerText.includes('Abort')`)
}

func abortsNoLaterRollout(o *operator) {
	first := o.startRollout([]string{"app/a"}, 1)
	o.visit("")
	o.activate("Abort rollout")
	o.click("#pause")
	o.drive("DELETE", first, nil)
	second := o.startRollout([]string{"app/b"}, 1)
	o.click("#rollouts .save")
	o.shows("#rollouts .confirm", "Nothing was aborted: the rollout was rolled back by its own command")
	o.drive("PUT", second, rollout.Progress{Reached: 1})
}

func abortsRollout(o *operator) {
	query := o.startRollout([]string{"app/a", "app/secret"}, 2)
	o.onLoad(fastTimers)
	o.visit("")
	o.useToken("reader")
	o.shows("#rollouts", "Machines with the change: 2 that Consul doesn't list for your token")
	o.await(`/Keys: a\s+Machines/.test(all('#rollouts')[0])`)
	o.activate("Abort rollout")
	o.click("#rollouts .save")
	o.shows("#rollouts .confirm", "Nothing was aborted: this needs a Consul token with key:write")

	o.drive("DELETE", query, nil)
	o.startRollout([]string{"app/b"}, 2)
	o.useToken("writer")
	o.shows("#rollouts", "Machines with the change: web-0001 and 1 that")
	o.shows("#rollouts", "Keys: b")
	o.activate("Abort rollout")
	o.activate("Abort and roll back")
	o.shows(".toast", "Aborted the rollout of app/. The change is rolled back on 2 of 3 machines.")
	o.await(`$('#rollouts').children.length === 0 && document.activeElement === $('.toast')`)
	o.hasKeys()
}
