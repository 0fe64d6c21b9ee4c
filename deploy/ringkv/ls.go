package main

import (
	"bufio"
	"context"
	"errors"
	"flag"
	"fmt"
	"strconv"
	"strings"

	"ringkv/deploy/internal/client"
	"ringkv/deploy/internal/output"
)

var lsCommand = command{
	name: "ls", args: "[PREFIX]", about: "lists the keys and folders that begin with PREFIX",
	more: `
  ringkv ls
  ringkv ls app/
  ringkv ls -r app/

Each line is a full name, in byte order. Without -r, a folder is one line that ends in
a slash. So ls app/ shows what is in that folder, and ls app shows app/ and apple. A
name with control characters is quoted. The exit status is 1 if the list is incomplete,
or if no key begins with PREFIX.

Keys that the ACL token can't read are left out. Keys that -consul-keys keeps in Consul
are listed only if PREFIX itself is kept there.`,
	prepare: func(flags *flag.FlagSet) func(context.Context, call) error {
		recursive := flags.Bool("r", false, "list all keys recursively, instead of one level")
		return func(ctx context.Context, c call) error { return runLs(ctx, c, *recursive) }
	},
}

// lsPageSize is the most names that a gateway sends in one page.
const lsPageSize = 10_000

func runLs(ctx context.Context, c call, recursive bool) error {
	if err := c.gateway.CheckIsGateway(ctx); err != nil {
		return err
	}
	out, printed, sawFolder := bufio.NewWriterSize(c.out, 64<<10), 0, false
	l := client.Lister{Gateway: c.gateway, Prefix: c.arg(), Recursive: recursive, PageSize: lsPageSize}
	err := l.Each(ctx, func(name string) error {
		printed++
		sawFolder = sawFolder || name == c.arg()+"/"
		if strings.ContainsFunc(name, output.IsInvisible) {
			name = strconv.Quote(name)
		}
		_, err := out.WriteString(name + "\n")
		return err
	})
	err = errors.Join(err, flush(out, err))
	switch {
	case err != nil && printed > 0:
		return fmt.Errorf("the list is incomplete after %s: %w", count(printed, "name"), err)
	case err != nil:
		return err
	case printed == 0 && (l.Filtered || c.mayHideKeys(ctx)):
		return errors.New("no key is visible there, but this token can't read all of them: set " +
			"CONSUL_HTTP_TOKEN to one with key:read on the prefix")
	case l.Filtered:
		hint("keys that this token can't read are left out")
	}
	if sawFolder && !recursive && c.folderAdvice() != "" {
		hint("to list the keys in %s, add the slash", printable(c.arg()+"/"))
	}
	return c.explainEmptyList(printed, nil)
}

// mayHideKeys reports whether the client lacks the right to read all keys with the prefix. Consul's
// API doesn't tell a client without a token that its list was filtered, but /export refuses it.
func (c call) mayHideKeys(ctx context.Context) bool {
	_, err := c.firstExported(ctx)
	f, ok := errors.AsType[*client.Failure](err)
	return ok && f.Answer.Error == "forbidden"
}
