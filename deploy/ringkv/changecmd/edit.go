package changecmd

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/guards"
	"ringkv/deploy/ringkv/internal/input"
	"ringkv/deploy/ringkv/internal/keyspace"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/deploy/ringkv/internal/plan"
	"ringkv/gateway/formats/syntax"
	"ringkv/gateway/program/settings"
	"ringkv/hashring/protocol/record"
)

var Edit = cli.Command{
	Name: "edit", Args: "KEY", About: "opens the value of KEY in an editor, and stores the result", JSON: guards.PlanJSON,
	More: `
  ringkv edit app/limits.json
  EDITOR='code --wait' ringkv edit app/limits.json

The editor is VISUAL, then EDITOR, then vi, and may have arguments. The editor gets a file
that only you can read, and must wait until you close it. The key keeps its type, flags and
expiry time. A text keeps its encoding, byte order mark and line ends, and gains no final
newline. If the file is unchanged, nothing is written. If it is empty, edit asks first, or
warns if there is no terminal.

If someone else has changed the key meanwhile, or if the new value is broken JSON or
YAML, nothing is stored, and edit offers to edit again, or to store the broken value anyway.
Without a terminal it exits with status 1, and names the file that has your edit. At the end,
edit prints the ringkv undo command that rolls the change back.`,
	Prepare: func(flags *cli.Flags) cli.RunFunc {
		e := editRun{GuardedPlan: guards.NewGuardedPlan(flags, "A locked key stays locked")}
		flags.DryRunVar(&e.DryRun, "only print the plan, and keep the edited file")
		return cli.OnKey(func(ctx context.Context, c cli.Call) error {
			e.Begin(c)
			return e.run(ctx)
		})
	},
	Writes: true, HasDiffs: true, NoMeans: "KEY doesn't exist",
}

// An editRun is one invocation of edit.
type editRun struct {
	*guards.GuardedPlan
	dirs []string // one for each value that was opened
	file string   // in the last of dirs
	// unsaved is the file with the latest edit that isn't stored, or empty. It outlasts the command.
	unsaved string
}

// ask is for the questions whether to edit again, or to store a likely accident.
func (e *editRun) ask(ctx context.Context, question string) error {
	return cli.ConfirmOnTerminal(ctx, e.Console, question)
}

func (e *editRun) run(ctx context.Context) error {
	e.Single, e.Undo.Places, e.Replan = true, []string{e.Arg()}, "edit it again"
	e.Inform("editing %s, through the gateway %s", output.Printable(e.Arg()), e.Gateway)
	defer func() {
		for _, dir := range e.dirs {
			if dir != filepath.Dir(e.unsaved) {
				_ = os.RemoveAll(dir) // only this user can read what stays
			}
		}
		if e.unsaved != "" {
			e.Hint("your edit is in %s", output.Printable(e.unsaved))
		}
	}()
	for {
		err := e.editPresentValue(ctx)
		if _, conflict := errors.AsType[*plan.ConflictError](err); !conflict {
			return err
		}
		question := fmt.Sprintf("Your edit is in %s. Edit the key's new value? [y/N] ", output.Printable(e.unsaved))
		if e.ask(ctx, question) != nil {
			return fmt.Errorf("nothing was stored, since %s has changed while you were editing: ringkv log shows how",
				output.Printable(e.Arg()))
		}
	}
}

// editPresentValue reads the key, lets the user edit it, and stores the result if the key is still the same.
func (e *editRun) editPresentValue(ctx context.Context) error {
	now, err := keyspace.ReadArgument(ctx, e.Call)
	if warning := guards.NameWarning(e.Arg(), false); errors.Is(err, client.ErrNoKey) && warning != "" {
		e.Hint("%s", warning)
	}
	if err == nil && now.Key == cli.AsFolder(now.Key) && len(now.Value) == 0 { // a folder's marker would get a value
		if err = guards.ConfirmNewName(ctx, e.Call, now.Key, true, e.ask); err != nil {
			return fmt.Errorf("nothing was stored: %w", err)
		}
	}
	if err == nil {
		err = e.checkWritable(ctx, now)
	}
	if err == nil {
		err = e.createFile(now)
	}
	if err != nil {
		return err
	}
	next, opened := now, time.Now()
	if next.Value, err = e.editFile(ctx, now.Value); err != nil {
		return fmt.Errorf("nothing was stored: %w", err)
	} else if bytes.Equal(next.Value, now.Value) {
		e.Inform("the file is unchanged, so nothing was stored")
		if time.Since(opened) < minEditTime {
			e.Hint("the editor has returned at once. If it opens a window, it has to wait until you close the file, " +
				"as with EDITOR='code --wait', 'subl --wait' or 'gvim -f'")
		}
		e.Reset()
		return e.Run(ctx, nil)
	} else if err := e.confirmAccident(ctx, now.Value, next.Value); err != nil {
		return fmt.Errorf("nothing was stored: %w", err)
	}
	err = e.CarryOut(ctx, nil, replacing(now, next))
	if e.Done() > 0 {
		e.unsaved = ""
	}
	return err
}

// minEditTime is longer than the launcher of a graphical editor takes to hand over a file.
const minEditTime = 3 * time.Second

// confirmAccident warns of a change that is probably not meant, and on a terminal also asks whether to store it.
func (e *editRun) confirmAccident(ctx context.Context, old, value []byte) error {
	accident := likelyAccident(old, value)
	if accident == "" || syntax.Check(e.Arg(), old, value) != nil { // editFile has asked about a broken value
		return nil
	}
	e.Hint("%s", accident)
	if len(value) == 0 && e.unsaved == e.file {
		e.unsaved = "" // there is no edit to keep
	}
	if e.DryRun || !e.IsInteractive() {
		return nil
	}
	return e.ask(ctx, "Store it? [y/N] ")
}

// replacing returns the proposer of one new value.
func replacing(now, next record.Record) guards.Proposer {
	return func(_ context.Context, add func(guards.Proposal) error) error {
		return add(guards.Proposal{Change: guards.Storing(now.Key, next), Now: now})
	}
}

// checkWritable plans to store the present value, so that nobody edits what can't be stored.
func (e *editRun) checkWritable(ctx context.Context, now record.Record) error {
	out := e.Plan.Out
	defer func() { e.Plan.Out = out }()
	e.Plan.Out = io.Discard
	if err := e.PrepareFrom(ctx, replacing(now, now)); err != nil {
		return fmt.Errorf("nothing was changed: %w", err)
	} else if e.Skipped() > 0 { // prepare has said why
		return &settings.Exit{Status: 1}
	}
	return nil
}

// unsafeInFileName matches what a key's name loses as the name of a file. Editors go by its extension.
var unsafeInFileName = regexp.MustCompile(`[^A-Za-z0-9._-]|^\.+$`)

func (e *editRun) createFile(now record.Record) error {
	dir, err := os.MkdirTemp("", "ringkv-edit-")
	if err != nil {
		return output.ExplainTempFile(err)
	}
	name := unsafeInFileName.ReplaceAllString(path.Base(now.Key), "_")
	e.dirs, e.file = append(e.dirs, dir), filepath.Join(dir, name[max(0, len(name)-100):])
	return output.ExplainTempFile(os.WriteFile(e.file, now.Value, 0o600))
}

// editFile runs the editor until the file has a value that may replace old, and returns that.
func (e *editRun) editFile(ctx context.Context, old []byte) ([]byte, error) {
	for {
		editorErr := e.runEditor()
		value, err := e.readFile(ctx)
		if err != nil {
			return nil, cmp.Or(editorErr, err)
		}
		value, reverted := keepForm(old, value)
		if len(reverted) > 0 {
			e.Hint("the editor has %s, but the value keeps its form. To store a file as it is, use ringkv put",
				strings.Join(reverted, " and "))
		}
		if !bytes.Equal(value, old) {
			e.unsaved = e.file
		} else if e.unsaved == e.file {
			e.unsaved = ""
		}
		if err := cmp.Or(editorErr, context.Cause(ctx)); err != nil {
			return nil, err
		}
		broken := syntax.Check(e.Arg(), old, value)
		if broken == nil || bytes.Equal(value, old) {
			return value, nil
		}
		if !output.IsTerminal(e.In) {
			return nil, fmt.Errorf("%w. To store it anyway, use a terminal, or ringkv put", broken)
		}
		answer := cli.ReadAnswer(ctx, e.Console, "Not stored: "+broken.Error()+".\nType s to store it anyway. Edit again? [y/N] ")
		if answer == "s" {
			return value, nil
		} else if !cli.IsYes(answer) {
			return nil, broken
		}
	}
}

// readFile returns what the editor has saved. A file that is too large for the gateway stays unread, and is kept.
func (e *editRun) readFile(ctx context.Context) ([]byte, error) {
	file, err := os.Open(e.file)
	if err != nil {
		return nil, err
	}
	defer func() { _ = file.Close() }() // it was only read
	// Read even after Ctrl-C, to learn whether there is an edit to keep.
	value, err := input.ReadAtMost(context.WithoutCancel(ctx), file, e.MaxBytes)
	if errors.Is(err, input.ErrTooLarge) {
		e.unsaved = e.file
		err = fmt.Errorf("the file has more than the %d bytes that the gateway takes (its -max-value)", e.MaxBytes)
	}
	return value, err
}

// runEditor waits for the editor even after Ctrl-C, which reaches that, too, and may be one of its commands.
func (e *editRun) runEditor() error {
	editor := cmp.Or(os.Getenv("VISUAL"), os.Getenv("EDITOR"))
	if editor == "" && !output.IsTerminal(e.In) {
		return errors.New("there is no terminal for vi: set VISUAL or EDITOR, or use ringkv put")
	}
	editor = cmp.Or(editor, "vi")
	cmd := exec.Command("sh", "-c", editor+` "$@"`, "sh", e.file) // as Git does
	// Standard output may be a pipe for the result.
	cmd.Stdin, cmd.Stdout, cmd.Stderr = e.In, e.Err, e.Err
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("the editor %q has failed: %v", editor, err)
	}
	return nil
}
