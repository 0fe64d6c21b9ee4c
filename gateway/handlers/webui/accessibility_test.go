//go:build unix

package webui_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/browser"
)

// Every view meets the measurable criteria of WCAG 2.2 AA. TEST_PICTURES may name a directory for screenshots.
func TestAccessibility(t *testing.T) {
	runAll(t, startBrowser(t), false, map[string]func(*operator){
		"a folder": auditsFolder, "a key": auditsKey, "forms": auditsForms, "the cluster": auditsCluster,
	})
}

// prepareAudit gives each part of the page something to show.
func (o *operator) prepareAudit() {
	script, err := os.ReadFile("testdata/audit.js")
	o.must(err)
	o.onLoad(string(script))
	o.onLoad(troubled + `canned.mirrors = { mirrors: [{ folder: 'copy/', source_cluster: 'one', keys: 3 }] };
		canned.traffic = { points: [1, 3, 2].map((n) => ({ requests: n, median: n / 999, p99: n / 99, failed: 0 })) };`)
	o.store.Fill(numbered("app/a/b/", 30)...)
	o.store.Remove("app/a/b/0000")
	for _, port := range []string{"1", "2"} {
		value := strings.Repeat("# comment\n", 9) + "port: " + port + "\t\u202e\n"
		o.store.Seed(record.Record{Key: "app/db.yaml", Value: []byte(value), Lock: &record.Lock{Session: "s", Index: 1}})
	}
}

func auditsFolder(o *operator) {
	o.prepareAudit()
	o.visit("?folder=app/a/b/")
	o.click(".transaction summary")
	o.click(".transaction .actions button")
	o.audit("undo all", ".confirm")
	o.click("#delete-folder")
	o.audit("delete a folder", "dialog .save")
	o.click("dialog .save")
	o.click("#change-token")
	o.audit("messages", ".toast")
}

func auditsKey(o *operator) {
	o.prepareAudit()
	o.visit("?key=app/db.yaml")
	o.click("#key")
	o.write("port")
	o.click("#grep")
	o.audit("search", "#found mark")
	o.click("#found a")
	o.click("#delete")
	o.click("summary")
	o.audit("a key", ".diff")
	o.click("#confirm .cancel")
	o.click("#value .actions button")
	o.write("[")
	o.audit("editor", ".mistake:not(:empty)")
	o.click(".review")
	o.audit("review", "#edit .save")
}

func auditsForms(o *operator) {
	o.prepareAudit()
	o.visit("?new=app/")
	o.audit("a new key", "#create")
	o.visit("?key=app/db.yaml&compare=app/missing")
	o.audit("comparison", "#comparison [role=alert]")
}

func auditsCluster(o *operator) {
	o.prepareAudit()
	o.startRollout(numbered("app/", 40), 7)
	o.visit("?view=cluster")
	o.shows("#rollouts", "web-0000")
	o.activate("and 35 more")
	o.activate("Abort rollout")
	o.audit("cluster", "#busiest table")
}

// audit checks a view, once it has an element, in both colour schemes and in the narrowest window.
func (o *operator) audit(view, selector string) {
	o.t.Helper()
	o.await(fmt.Sprintf(`$(%q)?.checkVisibility()`, selector))
	for _, look := range []struct {
		width, height int
		mode          string
		isSpaced      bool
	}{{320, 480, "light", true}, {320, 640, "dark", false}, {1280, 800, "dark", true}, {1280, 800, "light", false}} {
		o.must(o.tab.LookAt(o.ctx, look.width, look.height, look.mode))
		// A zoomed desktop browser, unlike a phone, doesn't widen its window for content that is too wide.
		o.must(o.tab.Do(o.ctx, "Emulation.setDeviceMetricsOverride", browser.Object{"width": look.width,
			"height": look.height, "deviceScaleFactor": 1, "mobile": false}, nil))
		var failures []string
		o.must(o.tab.Run(o.ctx, fmt.Sprintf(`spaceText(%t);
			new Promise((drawn) => requestAnimationFrame(() => requestAnimationFrame(drawn))).then(audit)`, look.isSpaced),
			&failures))
		for _, failure := range failures {
			o.t.Errorf("%s, %+v: %s", view, look, failure)
		}
		if dir := os.Getenv("TEST_PICTURES"); dir != "" {
			picture, err := o.tab.Picture(o.ctx)
			o.must(err)
			o.must(os.WriteFile(filepath.Join(dir, fmt.Sprintf("%s-%d-%s.png", view, look.width, look.mode)), picture, 0o600))
		}
	}
	o.checkNames(view)
}

// checkNames fails for each control and each landmark to which the browser gives no name.
func (o *operator) checkNames(view string) {
	o.t.Helper()
	var tree struct {
		Nodes []struct{ Role, Name struct{ Value string } }
	}
	o.must(o.tab.Do(o.ctx, "Accessibility.getFullAXTree", nil, &tree))
	for _, node := range tree.Nodes {
		switch role := node.Role.Value; role {
		case "button", "link", "textbox", "searchbox", "checkbox", "progressbar", "image", "dialog", "navigation", "heading":
			if strings.TrimSpace(node.Name.Value) == "" {
				o.t.Errorf("%s: a %s has no name", view, role)
			}
		}
	}
}
