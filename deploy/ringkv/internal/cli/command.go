// Package cli is the frame of the commands of ringkv: it parses their flags, gives them a Call with their streams and their
// client, and decides how they end. It knows no command.
//
// Start reading at Command, then Command.Start.
package cli

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"strings"

	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/program/settings"
	"ringkv/hashring/base/machine"
)

// A Command is a subcommand of ringkv, with its help text.
type Command struct {
	Name  string
	Args  string // the positional arguments as -h shows them; those in brackets are optional
	About string // a one-line summary that continues the name
	More  string // the rest of the command's own help text

	// JSON is the help text of the command's -json flag, which sets Call.JSON. Without it, there is no such flag.
	JSON string

	// NoMeans continues "if", and says when the command returns a NoError. Without it, there is no -exit-if-no.
	NoMeans string
	// Writes says that the command's job is a change, and that its output only reports on that.
	Writes bool
	// Reason is the help text of the flag -m, if that differs from reasonHelp. Each command that writes has the flag.
	Reason string
	// HasDiffs says that the command has the flag -p, which sets Call.Patch.
	HasDiffs bool

	// Quiet is the help text of the flag -q, if that differs from the usual one.
	Quiet string

	Offline bool // the command never uses a gateway: see also Flags.OfflineIf

	// CheckArgs, unless nil, may reject the arguments before any error can repeat them.
	CheckArgs func(args []string) error
	Run       RunFunc
	// Prepare defines flags, and returns the function to run once they are parsed. It replaces Run.
	Prepare func(*Flags) RunFunc
}

// A RunFunc runs a command whose flags are parsed.
type RunFunc func(context.Context, Call) error

// A Program is what one run of a command gets from its process, apart from the arguments and standard output.
type Program struct {
	Version  string
	Console  *output.Console
	Address  string // the default of -gateway
	Defaults client.Defaults
	// Confirm, unless nil, answers the questions of -yes in place of the terminal. Tests change keys while one is open.
	Confirm AskFunc
	// AdviceOnFlag, unless nil, says what to use in place of a flag that a command lacks. It may return "".
	AdviceOnFlag func(flags *Flags, name string) string
}

// ThisProcess returns the Program that has the streams and the variables of the operating system.
func ThisProcess(version string) Program {
	return Program{Version: version, Console: &output.Console{In: os.Stdin, Err: os.Stderr}, Address: os.Getenv("RINGKV_GATEWAY"),
		Defaults: client.Defaults{Gateway: client.DefaultGateway, AgentPorts: []string{"8500", "8501"}}}
}

// Start parses the arguments of a command, and returns the function that runs it.
func (c Command) Start(p Program, args []string, out io.Writer) (func(context.Context) error, error) {
	for _, warning := range settings.EnvironmentWarnings(machine.Machine{}, nil) {
		p.Console.Hint("%s", warning)
	}
	if c.CheckArgs != nil {
		if err := c.CheckArgs(args); err != nil {
			return nil, err
		}
	}
	flags, run := c.NewFlags(p)
	most := len(strings.Fields(c.Args))
	given := settings.FlagValues{}
	named, err := c.Parse(flags, given, args)
	if err == nil {
		err = flags.checkRepeats(given)
	}
	switch {
	case errors.Is(err, flag.ErrHelp):
		return nil, cmp.Or(c.printHelp(flags, out), err)
	case err != nil:
		return nil, fmt.Errorf("%s: %w", c.Name, err)
	case len(named) < most-strings.Count(c.Args, "["):
		return nil, fmt.Errorf("name a %s: see ringkv %s -h", c.ArgName(len(named)), c.Name)
	case len(named) > most && strings.HasSuffix(c.Args, "[VALUE]"): // the rest of a value may be a secret
		return nil, errors.New("unexpected argument after VALUE: put a value with spaces in quotes")
	case len(named) > most:
		return nil, fmt.Errorf("unexpected argument %q: see ringkv %s -h", named[most], c.Name)
	case flags.patch && flags.json:
		return nil, errors.New("-p prints text: leave out -p, or -json. ringkv diff -json prints whole values")
	}
	if flags.isOffline() {
		return func(ctx context.Context) error { return run(ctx, flags.NewCall(nil, named, out)) }, nil
	}
	if err := settings.CheckQuotedVariables(machine.Machine{}, nil); err != nil {
		return nil, err
	}
	gateway, err := flags.Connect()
	if err != nil {
		return nil, err
	}
	gateway.RequireRelease(settings.Version(p.Version), c.Writes)
	gateway.Reason = flags.reason
	return func(ctx context.Context) error {
		err := run(ctx, flags.NewCall(gateway, named, out))
		if gateway.LeftOut() != "" && !errors.Is(err, ErrAllInConsul) {
			HintLeftOut(p.Console, gateway.LeftOut())
		}
		return err
	}, nil
}

// printHelp prints the description of a command, and its flags.
func (c Command) printHelp(flags *Flags, out io.Writer) error {
	usage, heading := c.Name+" [flags] "+c.Args, "\nFlags:\n"
	if c.Offline && c.JSON == "" {
		usage, heading = c.Name+" "+c.Args, ""
	}
	text := fmt.Sprintf("ringkv %s\n\n%s %s.\n%s\n%s", strings.TrimSpace(usage), c.Name, c.About, c.More, heading)
	if err := settings.PrintHelp(out, text); err != nil {
		return err
	}
	return settings.PrintFlags(flags.FlagSet, out)
}

// OnKey wraps a command that works on one key with the checks that come first.
func OnKey(run RunFunc) RunFunc {
	return func(ctx context.Context, c Call) error {
		if c.Arg() == "" {
			return &settings.UsageError{Problem: "KEY is empty: is a variable of the shell not set?"}
		}
		if err := c.Gateway.CheckIsGateway(ctx); err != nil {
			return err
		}
		return run(ctx, c)
	}
}
