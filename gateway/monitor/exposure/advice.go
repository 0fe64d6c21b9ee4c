package exposure

import (
	"fmt"
	"slices"
	"strings"
	"unicode"

	"ringkv/gateway/monitor/diagnosis"
	"ringkv/hashring/base/humantext"
)

// maxNamed is how many programs one line of the status names.
const maxNamed = 5

// advice has the line of the status for each cause. {who} stands for the programs, and {steps} for packageSteps.
var advice = map[string]diagnosis.Todo{
	noTrust: {
		Trouble: "authentication is off at {who}, so clients without a token can read and write all keys",
		Do:      "restart without -trust any, and with the same -trust as the rest of the cluster{steps}",
	},
	trustsAll: {
		Trouble: "-trust covers public addresses at {who}, so clients without a token can read and write all keys",
		Do:      "replace ranges such as 0.0.0.0/0 in -trust with auto, or with your clients' addresses{steps}",
	},
	trustsNetworks: {
		Trouble: "Consul has ACLs, but a large network needs no token at {who}, unlike in the rest of the cluster",
		Do: "give its clients tokens and set -trust auto, or trust only hosts and subnets up to a /24. " +
			"If the whole network is meant to be trusted, give all nodes and gateways the same -trust{steps}",
	},
	aclsDisabled: {
		Trouble: "Consul's ACLs are disabled, although an ACL token is set at {who}, so the clients in -trust need no " +
			"token, and anybody who reaches Consul can join the cluster",
		Do: "set enabled = true in the acl block of Consul's servers and agents. If Consul is meant to have no ACLs, " +
			"remove CONSUL_HTTP_TOKEN and CONSUL_HTTP_TOKEN_FILE from these programs, and restart them",
	},
	anonymousWrite: {
		Trouble: "Consul's ACLs allow anonymous writes, so anybody who reaches Consul can change the cluster, and local clients need no token",
		Do:      `set default_policy = "deny" in Consul's acl block, and remove the write rules of its anonymous token`,
	},
	anonymousRead: {
		Trouble: "Consul's anonymous token may read every key that no rule denies, and so may clients without a token",
		Do:      `replace the rule key_prefix "" in that token's policies with rules for the folders that are public`,
	},
	defaultToken: {
		Trouble: "the Consul agent of {who} registers ringkv's services without a token, so anybody who reaches that " +
			"agent can join the cluster, and read and write all keys",
		Do: "give each node and gateway its own CONSUL_HTTP_TOKEN. Then remove service:write on ringkv's two " +
			`services from the agent's default token and from the anonymous token, and set default_policy = "deny"`,
	},
	hidden: {
		Trouble: "a setting leaves the cluster open, and this client may not see which",
		Do: "run `ringkv status` with a valid token in CONSUL_HTTP_TOKEN, or enter one on the web page. " +
			"If Consul has no ACLs, run it on a gateway's machine",
	},
}

// Todos returns a line of the status for each opening.
func Todos(openings []diagnosis.Opening) (todos []diagnosis.Todo) {
	for _, o := range openings {
		todo := advice[o.Cause]
		todo.Trouble = strings.ReplaceAll(todo.Trouble, "{who}", list(o.Programs))
		todo.Do = strings.ReplaceAll(todo.Do, "{steps}", packageSteps(o.Programs))
		todos = append(todos, todo)
	}
	return todos
}

// list names a few programs, without the characters of their IDs that aren't fit for a terminal.
func list(programs []string) string {
	text := humantext.FirstFew(programs, maxNamed)
	return strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return -1
		}
		return r
	}, text)
}

// packageSteps returns how to change the -trust of the programs if they are installed from the package.
func packageSteps(programs []string) (text string) {
	for _, kind := range []string{"gateway", "node"} {
		if slices.ContainsFunc(programs, func(name string) bool { return strings.HasPrefix(name, kind+" ") }) {
			text += fmt.Sprintf(". For a packaged %s, set RINGKV_TRUST in /etc/default/ringkv-%[1]s, and run "+
				"`systemctl restart ringkv-%[1]s`", kind)
		}
	}
	return text
}
