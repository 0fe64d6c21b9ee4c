//go:build integration && linux

package processes

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"ringkv/integration/tier"
)

// The drill of mirror.md works when its blocks are pasted into one Bash, and prints what the page says. Only the two
// addresses differ. The first cluster is dead during the failover. The second round shows that the drill can be repeated.
func TestTheDrillOfAFailoverIsRight(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	tier.Need(t, tier.Installed("bash", "bash"))
	dc1, dc2 := NewCluster(t, Options{Nodes: 1, Replicas: 1}), NewCluster(t, Options{Nodes: 1, Replicas: 1})
	page := strings.NewReplacer("https://gw.dc1:8001", "http://"+dc1.Address(t, "g1"),
		"https://gw.dc2:8001", "http://"+dc2.Address(t, "g1")).Replace(string(read(t, "../../deploy/docs/mirror.md")))
	preparation, rest, hasFailover := strings.Cut(page, "### Failing over\n")
	failover, failback, hasFailback := strings.Cut(rest, "### Failing back\n")
	if !hasFailover || !hasFailback {
		t.Fatal("the page lacks a heading of the drill")
	}
	bash := startBash(t, t.TempDir(), "NO_COLOR=1", "TZ=UTC", "PATH="+program("")+":"+os.Getenv("PATH"))
	for range 2 {
		pasteDrill(t, bash, preparation)
		dc1.Kill(t, "g1", "n1")
		pasteDrill(t, bash, failover)
		dc1.Start(t, "n1")
		dc1.Start(t, "g1")
		dc1.WaitWhole(t)
		pasteDrill(t, bash, failback)
		if left, _ := bash.paste(t, "jobs -pr; ls -A\n"); left != "" {
			t.Errorf("the drill leaves these processes and files behind:\n%s", left)
		}
	}
}

var varyingInDrill = regexp.MustCompile(`\d{4}-\d\d-\d\d \d\d:\d\d:\d\d( UTC)?|\(\w+ ago\)|http://\S+`)

// pasteDrill pastes the blocks of a part of the page. All commands must exit with status 0.
func pasteDrill(t *testing.T, bash *bashSession, part string) {
	t.Helper()
	steps := blockAndOutput.FindAllStringSubmatch(part, -1)
	if len(steps) == 0 || len(steps) != strings.Count(part, "```sh") {
		t.Fatalf("found %d blocks of commands, want all that this part has:\n%s", len(steps), part)
	}
	for _, step := range steps {
		commands, shown := step[1], step[2]
		got, failures := bash.paste(t, commands)
		isAsShown := tutorialPattern(varyingInDrill.ReplaceAllString(shown, "*")).
			MatchString(withoutVaryingParts(varyingInDrill.ReplaceAllString(got, "*")))
		if !isAsShown || len(failures) > 0 {
			t.Errorf("%shas the non-zero exit statuses %v, and prints:\n%s\nThe page shows:\n%s", commands, failures, got, shown)
		}
	}
}
