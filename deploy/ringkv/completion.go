package main

import (
	"context"
	_ "embed"
	"errors"
	"flag"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/mirrorcmd"
	"ringkv/gateway/program/settings"
)

// This file is shell completion. The scripts know no command or flag: on each Tab they pass the line
// to `ringkv __complete SHELL LINE`, which answers from the table of commands. So they can't go
// stale, and `make install` copies them without running a program that may be for another CPU.

var (
	//go:embed completion/ringkv.bash
	bashScript string
	//go:embed completion/_ringkv
	zshScript string
)

var completionCommand = cli.Command{
	Name: "completion", Args: "SHELL", About: "prints the completion script for bash or zsh",
	Offline: true, Run: printScript,
	More: `
  eval "$(ringkv completion bash)"    # in ~/.bashrc
  eval "$(ringkv completion zsh)"     # in ~/.zshrc, after compinit

It completes commands, flags, file names and keys. Keys come from the gateway that the
command would use, one folder at a time, if at most 1000 names match. make install and
the Debian package install both scripts where the shells find them.`,
}

func printScript(_ context.Context, c cli.Call) error {
	script := map[string]string{"bash": bashScript, "zsh": zshScript}[c.Arg()]
	if script == "" {
		return &settings.UsageError{Problem: fmt.Sprintf("there is no completion for %q: name bash or zsh",
			c.Arg())}
	}
	_, err := io.WriteString(c.Out, script)
	return err
}

const (
	completionTimeout = 2 * time.Second // for the keys, since the user's shell waits
	maxCompletions    = 1000
)

// errShellCompletesFiles has the exit status that tells the scripts to complete a file name.
var errShellCompletesFiles = &settings.Exit{Status: 3}

// complete prints the candidates for the last word of a line, in the form that a script documents.
func complete(ctx context.Context, p cli.Program, name, text string, out io.Writer) error {
	line := splitShellLine(text)
	if line.redirected {
		return errShellCompletesFiles
	}
	found, err := candidates(ctx, p, line.words, line.current)
	if err != nil {
		return err
	}
	_, err = io.WriteString(out, line.offer(found, name == "bash"))
	return err
}

// candidates returns what may follow some words, the first of which is the program. It may include
// words that don't begin with current.
func candidates(ctx context.Context, p cli.Program, words []string, current string) (found []string, err error) {
	if len(words) < 2 {
		for _, c := range commands {
			found = append(found, c.Name)
		}
		return append(found, "help", "-h", "-version"), nil
	} else if len(words) == 2 && words[1] == "help" {
		return candidates(ctx, p, words[:1], current)
	}
	i := slices.IndexFunc(commands, func(c cli.Command) bool { return c.Name == words[1] })
	if i < 0 {
		return nil, nil
	}
	c, args := commands[i], words[2:]
	flags, _ := c.NewFlags(p)
	positional, err := c.Parse(flags, settings.FlagValues{}, args)
	isFlag := strings.HasPrefix(current, "-") && !slices.Contains(args, "--")
	switch name, _, hasValue := strings.Cut(current, "="); {
	case err != nil: // the last word may be a flag that lacks its value
		return nil, flagValue(flags, words[len(words)-1])
	case isFlag && hasValue:
		return nil, flagValue(flags, name)
	case isFlag:
		dashes := "-"
		if strings.HasPrefix(current, "--") {
			dashes = "--"
		}
		flags.VisitAll(func(f *flag.Flag) { found = append(found, dashes+f.Name) })
		return found, nil
	}
	switch name := c.ArgName(len(positional)); {
	case c.Name == "mirror" && name == "FOLDER":
		return folderNames(ctx, func() (*client.Client, error) {
			return mirrorcmd.ConnectToSource(p.Console, p.Version, flags.Lookup("from").Value.String())
		}, current)
	case c.Name == "mirror" && name == "DEST":
		return folderNames(ctx, flags.Connect, current)
	case (name == "KEY" || name == "SOURCE" || name == "DEST" || (name == "PREFIX" && c.Name != "apply")) && !flags.Given("data"):
		return keyNames(ctx, flags.Connect, current)
	case name == "FOLDER" || (name == "PREFIX" && c.Name == "apply"):
		return folderNames(ctx, flags.Connect, current)
	case (name == "VALUE" || name == "FILE") && strings.HasPrefix(current, "@"):
		return markedFiles(current), nil
	case name == "FILE" || name == "PLACE" || name == "DIR":
		return nil, errShellCompletesFiles
	case name == "SHELL":
		return []string{"bash", "zsh"}, nil
	}
	return nil, nil
}

// flagValue returns errShellCompletesFiles if word is a flag whose value is a path.
func flagValue(flags *cli.Flags, word string) error {
	if f := flags.Lookup(strings.TrimLeft(word, "-")); f != nil {
		if kind, _ := flag.UnquoteUsage(f); kind == "directories" || kind == "directory" || kind == "file" || kind == "place" {
			return errShellCompletesFiles
		}
	}
	return nil
}

// folderNames is keyNames without the keys.
func folderNames(ctx context.Context, connect func() (*client.Client, error), prefix string) ([]string, error) {
	names, err := keyNames(ctx, connect, prefix)
	return slices.DeleteFunc(names, func(name string) bool { return !strings.HasSuffix(name, "/") }), err
}

// keyNames returns the keys and folders that begin with prefix: all or none, since a shell inserts
// the beginning that its candidates share.
func keyNames(ctx context.Context, connect func() (*client.Client, error), prefix string) (names []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, completionTimeout)
	defer cancel()
	gateway, err := connect()
	if err != nil {
		return nil, err
	}
	l := client.Lister{Gateway: gateway, Prefix: prefix, PageSize: maxCompletions + 1}
	for name, err := range l.All(ctx) {
		if err != nil {
			return names, err
		}
		if names = append(names, name); len(names) > maxCompletions {
			return names, errors.New("too many keys match")
		}
	}
	return names, nil
}
