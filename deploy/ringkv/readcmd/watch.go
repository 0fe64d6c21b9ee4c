package readcmd

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"syscall"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/keyspace"
	"ringkv/deploy/ringkv/internal/output"
)

var Watch = cli.Command{
	Name: "watch", Args: "[KEY]", About: "prints KEY, or all keys in a folder, and then their changes", Run: runWatch,
	JSON: "print the JSON lines of the gateway's /watch/ route, with whole values, for scripts",
	More: `
  ringkv watch app/db/host
  ringkv watch app/
  ringkv watch -json app/ | jq .

A folder ends in a slash. Without KEY, all keys are watched. Each line has the time at which
the change was read, the word put or delete, the key, and the beginning of the value. After
a line that says reset, all keys are printed again. A value that is soon replaced may be
skipped.

While the gateway is down, silent or without a quorum, watch keeps reconnecting, and then
prints what has changed meanwhile. If the ACL token expires, watch reads
CONSUL_HTTP_TOKEN_FILE again. Ctrl-C or a closed pipe ends watch with status 0.`,
}

func runWatch(ctx context.Context, c cli.Call) error {
	c.Gateway.ReadAsMachine()
	ctx, stop := output.UntilClosed(ctx, c.Out)
	defer stop()
	out, filtered, isFirst := bufio.NewWriter(c.Out), false, true
	err := c.Gateway.Watch(ctx, c.Arg(), func(batch []client.WatchLine) error {
		end := batch[len(batch)-1]
		if end.Filtered && !filtered {
			filtered = true
			c.Hint(hiddenKeys)
		}
		if isFirst && end.Keys == 0 && c.Arg() != "" {
			c.Inform("there is no key at %s yet%s", output.Printable(c.Arg()), cmp.Or(c.LeadingSlashAdvice(), c.FolderAdvice()))
		}
		isFirst = false
		for _, line := range batch { // Flush returns the errors of these writes
			if c.JSON {
				_, _ = out.Write(output.EscapeJSON(line.JSON, c.Out))
			} else if text, err := describeChange(line, c.Arg()); err != nil {
				return err
			} else if text != "" {
				_, _ = fmt.Fprintf(out, "%s  %s\n", output.ShortTime(end.Time), text)
			}
		}
		return out.Flush()
	})
	if ctx.Err() != nil || errors.Is(err, syscall.EPIPE) {
		return nil
	}
	if f := client.FailureOf(err); f.Name == "forbidden" && f.Needs == "" {
		return fmt.Errorf("%w. Set CONSUL_HTTP_TOKEN to a valid token with key:read on %s", err,
			output.Printable(cmp.Or(c.Arg(), "all keys")))
	}
	return err
}

// describeChange returns a line as printable text, which is empty if the line changes no key.
func describeChange(line client.WatchLine, folder string) (string, error) {
	key := line.Key + string(line.KeyBase64)
	switch {
	case line.Reset:
		return "reset   " + output.Printable(folder), nil
	case line.Delete:
		return "delete  " + output.Printable(key), nil
	case key == "":
		return "", nil
	}
	var put struct {
		Version, Value string
		ValueBase64    []byte `json:"value_base64"`
	}
	err := client.Decode(line.JSON, &put)
	whole := append(put.ValueBase64, put.Value...)
	v := &keyspace.Value{Tag: put.Version, Size: int64(len(whole))}
	v.Quote(whole, 0, 0)
	return fmt.Sprintf("put     %s  %s", output.Printable(key), v), err
}
