//go:build integration && linux

package processes

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/hashicorp/consul/api"

	"ringkv/deploy/subprocess"
	"ringkv/integration/harness/consultest"
	"ringkv/integration/harness/tier"
)

// The drill of mirror.md works when its blocks are pasted into one Bash, and prints what the page says. Only the two
// addresses differ. The first cluster is dead during the failover. The second round shows that the drill can be repeated.
func TestTheDrillOfAFailoverIsRight(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	tier.Need(t, tier.Installed("bash", "bash"))
	dc1, dc2 := NewCluster(t, Options{Nodes: 1, Replicas: 1}), NewCluster(t, Options{Nodes: 1, Replicas: 1})
	preparation, failover, failback := partsOfMirrorDrill(t, dc1, dc2)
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
		// The drill leaves the folder promoted in dc1, so the next failback's plan also warns of that, as the page says.
		const summary = "ringkv: 2 keys of "
		const warning = "ringkv: the folder is promoted. This makes it a mirror's copy again, to which clients must not write\n"
		failback = strings.Replace(failback, summary, warning+summary, 1)
	}
}

// With the tokens that the page prepares, the failover needs neither dc1 nor its Consul, which is the primary one.
func TestTheDrillOfAFailoverWithACLs(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	tier.Need(t, tier.Installed("bash", "bash"))
	dc1, dc2 := newFederation(t)
	preparation, failover, failback := partsOfMirrorDrill(t, dc1, dc2)
	const rules = `acl = "write" key_prefix "drill/" { policy = "write" }`
	mirrors, operator := dc1.Consul.Grant(rules), dc1.Consul.Grant(rules) // dc2 first sees the latter in the failover
	awaitReplication := func() {
		last := dc1.Consul.Grant("")
		consultest.Await(t, "dc2 has all policies and tokens", func() bool {
			policy, _, _ := dc2.Consul.Client.ACL().PolicyRead(last.Policies[0].ID, nil) // an error leaves nil
			status, _, err := dc2.Consul.Client.ACL().Replication(nil)
			return policy != nil && err == nil && status.ReplicatedTokenIndex >= last.ModifyIndex
		})
	}
	bash := startBash(t, t.TempDir(), "NO_COLOR=1", "TZ=UTC",
		"PATH="+program("")+":"+filepath.Dir(consulProgram(t))+":"+os.Getenv("PATH"), "CONSUL_HTTP_ADDR="+dc2.Consul.Addr,
		"CONSUL_HTTP_TOKEN="+mirrors.SecretID, "RINGKV_FROM_TOKEN="+mirrors.SecretID)
	pasteACL := func(part, kind string) (out string) {
		t.Helper()
		for _, m := range regexp.MustCompile(`dc2\$ (consul acl `+kind+`(?:.*\\\n)*.*\n)`).FindAllStringSubmatch(part, -1) {
			got, failures := bash.paste(t, strings.ReplaceAll(m[1], "app/", "drill/"))
			if len(failures) > 0 {
				t.Fatalf("%sfails: %s", m[1], got)
			}
			out += got
		}
		return out
	}
	awaitReplication()
	pasteACL(preparation, "policy")
	awaitReplication()
	client := regexp.MustCompile(`AccessorID:\s+(\S+)\s+SecretID:\s+(\S+)`).FindStringSubmatch(pasteACL(preparation, "token"))
	if client == nil {
		t.Fatal("the page creates no token")
	}
	gateway, header := dc2.Away(t, "g1"), "X-Consul-Token: "+client[2]
	awaitWrite := func(status int) {
		t.Helper()
		consultest.Await(t, fmt.Sprint("the client's write gets ", status), func() bool {
			return dc2.ask(t, gateway, header, "DELETE /v1/kv/drill/lock").Status == status
		})
	}
	pasteDrill(t, bash, preparation)
	dc2.expect(t, gateway, question{header, "GET /v1/kv/drill/db", 200}, question{header, "DELETE /v1/kv/drill/lock", 403})

	dc1.Kill(t, "g1", "n1")
	dc1.Consul.Kill()
	dc2.Kill(t, "g1") // so that nothing rests on its cache
	dc2.Start(t, "g1")
	dc2.WaitWhole(t)
	bash.paste(t, "CONSUL_HTTP_TOKEN="+operator.SecretID+" accessor="+client[1]+"\n")
	pasteDrill(t, bash, failover)
	pasteACL(failover, "token")
	awaitWrite(200)
	application, err := api.NewClient(&api.Config{Address: gateway, Token: client[2]})
	if err != nil {
		t.Fatal(err)
	}
	session, _, err := application.Session().Create(&api.SessionEntry{TTL: "60s"}, nil)
	if err != nil {
		t.Fatal(err)
	}
	acquire(t, application, &api.KVPair{Key: "drill/lock", Session: session})
	awaitWrite(200)

	dc1.Consul.Restart()
	dc1.Start(t, "n1")
	dc1.Start(t, "g1")
	dc1.WaitWhole(t)
	pasteACL(failback, "token")
	pasteDrill(t, bash, failback)
	awaitWrite(403)
}

// newFederation starts two clusters whose Consuls have ACLs. dc1 is the primary, and dc2 has the setting of mirror.md.
func newFederation(t *testing.T) (dc1, dc2 *Cluster) {
	needApart(t)
	ports, err := subprocess.FreePorts(2)
	if err != nil {
		t.Fatal(err)
	}
	const config = `datacenter = %q primary_datacenter = "dc1" ports { serf_wan = %d } retry_join_wan = [%q]
		acl { %s tokens { agent = %[5]q replication = %[5]q } }`
	setting := regexp.MustCompile(`enable_token_replication = \w+`).Find(read(t, "../../deploy/docs/mirror.md"))
	wan := subprocess.Loopback(ports[0])
	primary := consultest.StartACLWith(t, fmt.Sprintf(config, "dc1", ports[0], wan, "", consultest.Root))
	env := func(programs string) []string {
		return []string{"RINGKV_TRUST=loopback", "CONSUL_HTTP_TOKEN=" + primary.Grant(documentedRules(t, programs)).SecretID}
	}
	o := Options{Nodes: 1, Replicas: 1, Away: true, Consul: primary, NodeEnv: env("nodes"), GatewayEnv: env("gateways")}
	dc1 = NewCluster(t, o)
	o.Consul = consultest.StartACLWith(t, fmt.Sprintf(config, "dc2", ports[1], wan, setting, consultest.Root))
	return dc1, NewCluster(t, o)
}

// partsOfMirrorDrill returns mirror.md with the addresses of two clusters.
func partsOfMirrorDrill(t *testing.T, dc1, dc2 *Cluster) (preparation, failover, failback string) {
	page := strings.NewReplacer("https://gw.dc1:8001", "http://"+dc1.remoteGateway(t),
		"https://gw.dc2:8001", "http://"+dc2.remoteGateway(t)).Replace(string(read(t, "../../deploy/docs/mirror.md")))
	preparation, rest, hasFailover := strings.Cut(page, "### Failing over\n")
	failover, failback, hasFailback := strings.Cut(rest, "### Failing back\n")
	if !hasFailover || !hasFailback {
		t.Fatal("the page lacks a heading of the drill")
	}
	return preparation, failover, failback
}

var varyingInDrill = regexp.MustCompile(`\d{4}-\d\d-\d\d \d\d:\d\d:\d\d( UTC)?|\(\w+ ago\)|http://\S+`)

// authorInDrill matches the end of a plan's row. A gateway that has just been written to, or killed, may not know it.
var authorInDrill = regexp.MustCompile(`(?m)\s{2,}by \S.*$`)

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
		got, shown = authorInDrill.ReplaceAllString(got, ""), authorInDrill.ReplaceAllString(shown, "")
		isAsShown := tutorialPattern(varyingInDrill.ReplaceAllString(shown, "*")).
			MatchString(withoutVaryingParts(varyingInDrill.ReplaceAllString(got, "*")))
		if !isAsShown || len(failures) > 0 {
			t.Errorf("%shas the non-zero exit statuses %v, and prints:\n%s\nThe page shows:\n%s", commands, failures, got, shown)
		}
	}
}
