package migrationcmd

import (
	"cmp"
	"strings"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/output"
)

// This file has what ringkv adopt says about the clients and the keys that an adoption leaves behind in Consul.

// unseenHolders are the locks whose sessions no client has used through a gateway.
type unseenHolders struct {
	Unseen []string `json:"unseen_holders"`
	Silent []string `json:"silent_gateways"`
}

func (u unseenHolders) warn(console *output.Console) {
	if len(u.Unseen) == 0 {
		return
	}
	console.HintKeys(u.Unseen, len(u.Unseen),
		"no gateway has seen the holders of these locks, so they may still use Consul directly. After the move, each "+
			"lock could then have one holder in Consul and another in ringkv. First restart these programs, and their "+
			"standbys, with a gateway's address:")
	if len(u.Silent) > 0 {
		console.Hint("a holder may also use a gateway that couldn't be asked, such as %s", output.Line(u.Silent[0]))
	}
}

// replication names the datacenters in which consul-replicate has copied from or to a folder. The gateway can't find
// every replication.
type replication struct {
	Datacenters []string `json:"consul_replicate"`
}

func (r replication) where() string { return output.Line(strings.Join(r.Datacenters, ", ")) }

func (r replication) consequence() consequence {
	return consequence{"affects consul-replicate in another datacenter", r.Datacenters, len(r.Datacenters)}
}

// warn is a part of the plan.
func (r replication) warn(console *output.Console) {
	if len(r.Datacenters) == 0 {
		return
	}
	console.Hint("consul-replicate has copied keys of this folder in %s. If it talks to a Consul agent, its changes stop "+
		"arriving after the move, without an error. First point it at a gateway with -datacenters", r.where())
}

// adviseFirstStep prints what has to come before the deletion of the old keys.
func (r replication) adviseFirstStep(console *output.Console) {
	if len(r.Datacenters) == 0 {
		console.Hint("if consul-replicate or another tool copies these keys from Consul, first stop it or point it at a gateway. " +
			"Otherwise the deletion erases its copy, too.")
		return
	}
	console.Hint("don't delete them yet: that can erase the copy in %s. First stop consul-replicate there, or point it at a "+
		"gateway with -datacenters.", r.where())
}

// adviseFinish prints the last step of an adoption. The folder "" stands for all keys.
func adviseFinish(console *output.Console, flags *cli.Flags, folder string, replicated replication) {
	console.Hint("Consul keeps its old keys of %s, also those that you delete in ringkv. The move is finished when they are "+
		"deleted in Consul.", output.Printable(cmp.Or(folder, "*")))
	replicated.adviseFirstStep(console)
	operand := "-all"
	if folder != "" {
		operand = output.ShellOperand(folder)
	}
	console.Hint("then, when no client uses Consul directly any more, run:")
	console.Hint("  %s %s", output.ShellWords(flags.NextCommand("finish")), operand)
}
