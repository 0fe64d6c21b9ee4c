// Package changecmd has the commands that change keys: put, edit, cp, mv, rm, apply and rollouts. Those that have a plan
// propose their changes to package guards.
package changecmd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"strings"

	"github.com/dustin/go-humanize"
	"golang.org/x/text/unicode/norm"

	"ringkv/deploy/ringkv/internal/checkout"
	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/guards"
	"ringkv/deploy/ringkv/internal/input"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/formats/changeset"
	"ringkv/gateway/formats/syntax"
	"ringkv/gateway/formats/timespec"
	"ringkv/gateway/program/settings"
	"ringkv/hashring/protocol/record"
)

var Put = cli.Command{
	Name: "put", Args: "KEY [VALUE]", About: "stores VALUE, a file or standard input under KEY",
	More: `
  ringkv put app/db/host db1.internal
  ringkv put app/logo @logo.png
  gzip < config.json | ringkv put app/config
  ringkv put -ttl 30s app/lease ''
  ringkv put -if-absent app/owner me
  ringkv put -if-version "$(ringkv get -json app/limit | jq -r .version)" app/limit 40
  ringkv put app/jvm -- -Xmx1g

As for consul kv put, @FILE is the content of FILE, and - is standard input. Without
VALUE, standard input must be a pipe or an unread file, and not empty. The bytes are stored
unchanged, including a final newline. Write -- before a value that begins with a dash,
unless it is a negative number. Pipe in a value that begins with @ or is a single dash.

The key's earlier flags and TTL are removed. A new key must not begin with a slash. A name
that looks like a mistake, such as app/ or a//b, gets a warning, and on a terminal a question.
The exit status is 1 if the condition of -if-absent or -if-version doesn't hold, if the
write failed, or if its outcome is unknown: the message says which.`,
	JSON: "print the key and the size of its value as a JSON object. After -if-absent or -if-version, it also has " +
		"the new version, unless the key is in Consul",
	Prepare: func(flags *cli.Flags) cli.RunFunc {
		p := putRun{query: url.Values{}, ask: flags.YesFlag()}
		flags.Func("ttl", "delete the key after this `duration`, such as 30s, 12h or 7d; at least 10s",
			func(text string) error {
				ttl, err := timespec.ParseDuration(text)
				if err != nil {
					return errors.New("want a duration with its unit, such as 30s, 12h or 7d")
				}
				p.query.Set("ttl", ttl.String())
				return nil
			})
		flags.BoolVar(&p.only.absent, "if-absent", false, "store the value only if KEY doesn't exist")
		flags.Func("if-version", "store the value only if KEY has this `version`, as ringkv get -json prints it",
			func(text string) (err error) {
				if p.only.version, err = record.ParseVersion(text); err != nil || p.only.version.IsZero() {
					return errors.New("want a version as ringkv get -json prints it. For a new key, use -if-absent")
				}
				return nil
			})
		p.guard.DefineFlag(flags)
		trimFlag(flags, &p.trim, "a value")
		flags.Lookup("yes").Usage = "on a terminal, don't ask before creating a key whose name looks like a mistake, " +
			"or storing broken JSON or YAML"
		return cli.OnKey(p.run)
	},
	Writes: true, NoMeans: "the condition of -if-absent or -if-version doesn't hold",
}

// A putCondition is what a key has to hold for put to replace it. The zero putCondition always holds.
type putCondition struct {
	absent  bool
	version record.Version
}

// write is Client.Write for a put under the condition. It returns the new version, if the gateway tells it.
func (only putCondition) write(ctx context.Context, c cli.Call, r client.Request) (record.Version, error) {
	switch {
	case !only.version.IsZero(): // Consul's API knows only indexes
		r.Path = "/kv/" + c.Arg()
		r.Header.Set("If-Match", `"`+only.version.String()+`"`)
	case only.absent && client.IsConsulName(c.Arg()) && (!c.JSON || !isOwnKey(ctx, c)):
		r.Query.Set("cas", "0")
	case only.absent:
		r.Path = "/kv/" + c.Arg()
		r.Header.Set("If-None-Match", "*")
	}
	var answer json.RawMessage // true or false from Consul's API, and otherwise an object
	err := c.Gateway.WriteInto(ctx, r, &answer)
	f := client.FailureOf(err)
	switch refused := string(answer) == "false" || f.Status == http.StatusPreconditionFailed; {
	case refused && only.absent:
		err = cli.AnswerNo(errors.New("nothing was stored, since the key exists"))
	case refused && !f.Present.IsZero():
		err = cli.AnswerNo(fmt.Errorf("nothing was stored, since the key has the version %s, written %s", f.Present,
			output.ShortTime(f.Present.Time())))
	case refused:
		err = cli.AnswerNo(errors.New("nothing was stored, since ringkv has no such key"))
	}
	var stored struct{ Version record.Version }
	_ = json.Unmarshal(answer, &stored) // Consul's API tells no version
	return stored.Version, err
}

// isOwnKey reports whether the argument is certain to be the same key at /kv/ as in Consul's API. It asks /apply/,
// which refuses the keys that are Consul's, since the token may not read the table of owners.
func isOwnKey(ctx context.Context, c cli.Call) bool {
	_, err := c.Gateway.DryRun(ctx, client.OneStep{Path: "/apply/",
		Changes: []changeset.Change{{Key: c.Arg(), Value: []byte{}}}})
	return err == nil
}

// A putResult is the output of put -json.
type putResult struct {
	Key     string         `json:"key"`
	Size    int            `json:"size"`
	Version record.Version `json:"version,omitzero"`
}

// A putRun is one invocation of put.
type putRun struct {
	query url.Values
	only  putCondition
	trim  bool
	guard guards.SyntaxGuard
	ask   cli.AskFunc
	// unchecked says why the old value is unknown. That is worth a warning only if the write succeeds.
	unchecked error
}

// checkValue compares a value with the key's old one, and returns an error unless it may be stored.
func (p *putRun) checkValue(ctx context.Context, c cli.Call, value []byte) error {
	var old []byte
	exists := false
	if !p.only.absent && len(value) <= syntax.MaxBytes {
		old, exists, p.unchecked = p.guard.ReadOldValue(ctx, c.Gateway, c.Arg())
	}
	if p.unchecked != nil && p.guard.Strict {
		return p.unchecked
	}
	var newlines gainedNewlines
	if exists {
		newlines.note(c.Arg(), old, value)
	}
	for _, warning := range newlines.warnings() {
		c.Hint("%s", warning)
	}
	found := syntax.Check(c.Arg(), old, value)
	if found == nil {
		return nil
	}
	c.Hint("%v", found)
	return p.guard.Admit(ctx, c.Console, 1, p.ask)
}

func (p *putRun) run(ctx context.Context, c cli.Call) error {
	if p.only.absent && !p.only.version.IsZero() {
		return &settings.UsageError{Problem: "no key is absent and has a version: leave out -if-absent, or -if-version"}
	}
	value, err := readValue(ctx, c.Console, c.Args[1:])
	if err != nil {
		return err
	}
	if p.trim {
		value = checkout.TrimLine(value)
	}
	// `consul kv` strips a leading slash, and etcdctl keeps it. Either guess could be the wrong key.
	if advice := c.LeadingSlashAdvice(); advice != "" {
		if err = c.Gateway.CheckExists(ctx, c.Arg()); errors.Is(err, client.ErrNoKey) {
			err = errors.New("Consul's clients couldn't read this key, so it isn't created" + advice +
				". If you do mean this name, create it with ringkv import")
		}
	} else if err := guards.ConfirmName(ctx, c, c.Arg(), len(value) > 0, p.ask); err != nil {
		return fmt.Errorf("nothing was stored: %w", err)
	}
	r := client.Request{Method: http.MethodPut, Path: client.KeyPath(c.Arg()), Query: p.query, Body: value,
		Header: http.Header{}}
	if len(value) > 64<<10 {
		// A gateway that refuses a body closes the connection, and its reason would be lost in a reset.
		r.Header.Set("Expect", "100-continue")
	}
	result := putResult{Key: c.Arg(), Size: len(value)}
	if err == nil {
		if err := p.checkValue(ctx, c, value); err != nil {
			return fmt.Errorf("nothing was stored: %w", err)
		}
		result.Version, err = p.only.write(ctx, c, r)
	}
	if err != nil {
		return fmt.Errorf("put %s through the gateway %s: %w", output.Printable(c.Arg()), c.Gateway, err)
	}
	c.Inform("stored %s in %s, through the gateway %s", output.Count(len(value), "byte"), output.Printable(c.Arg()),
		c.Gateway)
	if p.unchecked != nil {
		c.Hint("%v", p.unchecked)
	}
	// Whoever stores such a twin is warned by the gateway.
	if twin := norm.NFD.String(c.Arg()); twin != c.Arg() && c.Gateway.CheckExists(ctx, twin) == nil {
		c.Hint("another key looks the same, in Unicode's decomposed form (NFD): %+q", twin)
	}
	if c.JSON {
		return output.ExplainLostOutcome(c.PrintJSON(result))
	}
	return nil
}

// readValue returns the value that the arguments after KEY stand for.
func readValue(ctx context.Context, console *output.Console, args []string) ([]byte, error) {
	from := console.In
	switch {
	case len(args) == 0 && output.IsTerminal(from):
		return nil, &settings.UsageError{Problem: "name a VALUE or an @FILE, or pipe the value in. " +
			"For an empty value, write ''"}
	case len(args) == 0 && input.PartlyRead(from):
		return nil, errors.New("there is no VALUE, and standard input is a file that is partly read, as in a " +
			"while read loop whose line has no value. Nothing was stored. For an empty value, write '' or " +
			"quote the variable. For the rest of the file, write -")
	case len(args) == 0:
	case args[0] == "-":
		if output.IsTerminal(from) {
			console.Hint("type the value, and Ctrl-D after it")
		}
	case strings.HasPrefix(args[0], "@"):
		file, err := os.Open(args[0][1:])
		if err != nil { // without the name, which may be a password
			return nil, fmt.Errorf("open the file behind the @: %w. To store a value that begins with @, pipe it in: "+
				"printf %%s @text | ringkv put KEY", errors.Unwrap(err))
		}
		defer func() { _ = file.Close() }() // it was only read
		from = file
	default:
		return []byte(args[0]), nil
	}
	value, err := input.ReadAtMost(ctx, from, input.MaxValue)
	switch {
	case errors.Is(err, input.ErrTooLarge):
		return nil, fmt.Errorf("the value is too large: no gateway takes more than %s, and most "+
			"take less. See their -max-value", humanize.IBytes(input.MaxValue))
	case err != nil:
		return nil, fmt.Errorf("read the value: %w. Nothing was stored", err)
	case len(value) == 0 && len(args) == 0:
		return nil, errors.New("there is no VALUE, and standard input is empty: a variable isn't set, " +
			"or the command before the pipe has failed. For an empty value, write ''")
	case len(args) == 0 && input.SharedWithShell(from):
		console.Hint("there is no VALUE, so the value is the rest of the shell's own input. In a while read loop, those are " +
			"its further lines: quote the variable. If you mean this, write -")
	}
	return value, nil
}
