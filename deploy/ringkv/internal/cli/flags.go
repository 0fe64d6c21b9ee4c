package cli

import (
	"cmp"
	"flag"
	"io"
	"regexp"

	"ringkv/deploy/ringkv/internal/client"
	"ringkv/gateway/program/settings"
)

// Flags are the flags of one run of a command. A command defines through these methods the flags that the frame acts on.
type Flags struct {
	*flag.FlagSet
	program Program

	address, reason    string
	json, patch, quiet bool
	yes, dryRun        *bool // nil if the command has no such flag
	statusOfNo         *int  // nil without -exit-if-no
	isOffline          func() bool
	repeatable         []string
}

// These are the help texts of -m.
const (
	reasonHelp = "the `reason` for this change, which ringkv log, plans and the web page show beside its author. Up to " +
		"512 bytes are kept"
	ReasonInLogHelp = "the `reason` for this, which goes into the gateway's log"
)

// NewFlags returns the flags of a command, and the function that runs the command once they are parsed.
func (c Command) NewFlags(p Program) (*Flags, RunFunc) {
	if p.AdviceOnFlag == nil {
		p.AdviceOnFlag = func(*Flags, string) string { return "" }
	}
	flags := &Flags{FlagSet: flag.NewFlagSet(c.Name, flag.ContinueOnError), program: p, isOffline: func() bool { return c.Offline }}
	flags.SetOutput(io.Discard)
	if c.JSON != "" {
		flags.BoolVar(&flags.json, "json", false, c.JSON)
	}
	if c.Writes || c.Reason != "" {
		flags.StringVar(&flags.reason, "m", "", cmp.Or(c.Reason, reasonHelp))
	}
	if c.HasDiffs {
		flags.BoolVar(&flags.patch, "p", false, "show the changed lines below each key, also of new and deleted values. A terminal "+
			"gets long diffs abridged, and a pipe gets them whole. Without -p, a plan shows values only on a terminal")
	}
	run := c.Run
	if c.Prepare != nil {
		run = c.Prepare(flags)
	}
	if c.Offline {
		return flags, run
	}
	flags.StringVar(&flags.address, "gateway", p.Address,
		"`address` of the gateway, as host:port or a URL, or several separated by commas, of which a dead or hung "+
			"one is skipped. Defaults to RINGKV_GATEWAY, then to "+
			"CONSUL_HTTP_ADDR unless that names a Consul agent, then to "+client.DefaultGateway+
			". Consul's environment variables for ACL tokens and TLS apply")
	return flags, c.withEnding(flags, run)
}

// DryRunVar defines -dry-run. With that flag, a command doesn't have to run to its end as one that writes.
func (f *Flags) DryRunVar(to *bool, usage string) {
	f.dryRun = to
	f.BoolVar(to, "dry-run", false, usage)
}

// RepeatableFunc is Func for a flag of which all values count.
func (f *Flags) RepeatableFunc(name, usage string, set func(string) error) {
	f.repeatable = append(f.repeatable, name)
	f.Func(name, usage, set)
}

// OfflineIf makes the command run without a gateway if its parsed flags meet a condition.
func (f *Flags) OfflineIf(condition func() bool) { f.isOffline = condition }

// Given reports whether the user has named a flag, even if with its default.
func (f *Flags) Given(name string) bool { return settings.Given(f.FlagSet)[name] }

// Connect returns a client of the gateway that the flags and the environment name.
func (f *Flags) Connect() (*client.Client, error) {
	return f.program.Defaults.Connect(f.program.Console, f.address)
}

// NewCall returns the call that the parsed flags describe. gateway is nil if the command runs without one.
func (f *Flags) NewCall(gateway *client.Client, args []string, out io.Writer) Call {
	f.program.Console.Quiet = f.quiet
	return Call{Console: f.program.Console, Version: f.program.Version, Gateway: gateway, Args: args, Out: out,
		JSON: f.json, Quiet: f.quiet, Patch: f.patch, ExpectsNo: f.statusOfNo != nil, MayAsk: f.yes != nil && !*f.yes}
}

// NextCommand returns the first words of a command to suggest, which goes to the same gateway as this one.
func (f *Flags) NextCommand(name string) []string {
	words := []string{"ringkv", name}
	if f.Given("gateway") {
		words = append(words, "-gateway", password.ReplaceAllString(f.address, "$1"))
	}
	return words
}

// password matches the credentials in the address of a gateway, which must stay out of logs.
var password = regexp.MustCompile(`(^(?:[a-z]+://)?|, *https?://)[^/]*@`)
