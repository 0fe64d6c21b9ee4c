// Ringkv is the program for people who use ringkv. It asks a gateway.
//
// Each command has a file of its own, and is listed in commands.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"ringkv/gateway/moment"
	"ringkv/gateway/settings"
)

// A command is one of the things that ringkv does.
type command struct {
	name  string
	args  string // as -h shows it: none, one, or one in brackets that may be missing
	about string // one line
	more  string // what the command's own -h says besides

	run func(ctx context.Context, c call) error
	// prepare adds flags, and returns what to run once they are read. It takes the place of run.
	prepare func(*flag.FlagSet) func(ctx context.Context, c call) error
}

// A call is what a command has to do with.
type call struct {
	gateway *client
	args    []string
	out     io.Writer
}

// arg returns the argument, empty if there is none.
func (c call) arg() string { return strings.Join(c.args, "") }

var commands = []command{statusCommand, whereCommand, readersCommand, duCommand, exportCommand,
	importCommand, logCommand, diffCommand, undoCommand}

// version is set by the linker.
var version = "dev"

func main() {
	if zone, err := moment.LocalZone(); err == nil { // else times that depend on it are refused
		time.Local = zone
	}
	os.Exit(settings.Main("ringkv", version, os.Args[1:], os.Stdout, os.Stderr, start))
}

func start(args []string, out io.Writer) (func(context.Context) error, error) {
	if len(args) == 0 {
		return nil, errors.New("name a command: ringkv -h lists them")
	}
	for _, c := range commands {
		if c.name == args[0] {
			return c.start(args[1:], out)
		}
	}
	switch args[0] {
	case "-h", "-help", "--help", "help":
		text := "ringkv works with the keys of a ringkv cluster.\n\n"
		for _, c := range commands {
			text += fmt.Sprintf("  ringkv %-18s%s\n", c.name+" "+c.args, c.about)
		}
		_, err := fmt.Fprint(out, text+"\nringkv COMMAND -h says more. ringkv -version prints the version.\n")
		return nil, cmp.Or(err, flag.ErrHelp)
	}
	return nil, fmt.Errorf("there is no command %q: ringkv -h lists them", args[0])
}

// hint tells people what isn't part of the output, which scripts read.
func hint(format string, args ...any) {
	fmt.Fprintf(os.Stderr, "ringkv: "+format+"\n", args...)
}

// start reads the arguments. Flags may stand behind others.
func (c command) start(args []string, out io.Writer) (func(context.Context) error, error) {
	flags := flag.NewFlagSet(c.name, flag.ContinueOnError)
	flags.SetOutput(io.Discard)
	address := flags.String("gateway", os.Getenv("RINGKV_GATEWAY"),
		"`address` of a gateway. Without it: RINGKV_GATEWAY, or CONSUL_HTTP_ADDR unless that names a "+
			"Consul agent, or "+defaultGateway+". Consul's variables for tokens and TLS apply")
	run, most := c.run, min(len(c.args), 1)
	if c.prepare != nil {
		run = c.prepare(flags)
	}
	var named []string
	err := flags.Parse(args)
	for err == nil && flags.NArg() > 0 {
		named = append(named, flags.Arg(0))
		err = flags.Parse(flags.Args()[1:])
	}
	for wrong, right := range map[string]string{"since": "to", "to": "since"} {
		if err != nil && strings.HasSuffix(err.Error(), ": -"+wrong) && flags.Lookup(right) != nil {
			err = fmt.Errorf("there is no -%s: use -%s", wrong, right)
		}
	}
	switch {
	case errors.Is(err, flag.ErrHelp):
		_, werr := fmt.Fprintf(out, "ringkv %s [flags] %s\n\n%s %s.\n%s\n\nFlags:\n",
			c.name, c.args, c.name, c.about, c.more)
		flags.SetOutput(out)
		flags.PrintDefaults()
		return nil, cmp.Or(werr, err)
	case err != nil:
		return nil, fmt.Errorf("%s: %w", c.name, err)
	case len(named) == 0 && most == 1 && c.args[0] != '[':
		return nil, fmt.Errorf("name a %s: see ringkv %s -h", c.args, c.name)
	case len(named) > most:
		return nil, fmt.Errorf("unexpected argument %q: see ringkv %s -h", named[most], c.name)
	}
	var gateway *client
	if !settings.Given(flags)["data"] { // export -data asks none
		var token string
		if token, err = settings.ClientToken(); err == nil {
			gateway, err = chooseGateway(*address, token)
		}
	}
	return func(ctx context.Context) error { return run(ctx, call{gateway, named, out}) }, err
}
