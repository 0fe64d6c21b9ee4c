package main

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"ringkv/deploy/internal/client"
	"ringkv/deploy/internal/input"
	"ringkv/deploy/internal/output"
	"ringkv/gateway/keyfile"
	"ringkv/gateway/keyname"
	"ringkv/gateway/record"
)

var getCommand = command{
	name: "get", args: "KEY", about: "prints the value of KEY, or with -r all values in a folder",
	json: "print each key as a line of ringkv export, with the version that put -if-version takes",
	more: `
  ringkv get app/db/host
  ringkv get app/logo > logo.png
  ringkv get -r app/
  ringkv get -json app/limit | jq -r .version

A pipe or a file gets exactly the bytes of the value. On a terminal, control
characters and invalid UTF-8 are shown as escapes such as \x1b, and the output ends
with a newline. The exit status is 1 if KEY doesn't exist.`,
	prepare: func(flags *flag.FlagSet) func(context.Context, call) error {
		recursive := flags.Bool("r", false, "print all keys of the folder KEY and its subfolders, as KEY:VALUE. "+
			"app means app/, and '' all keys. Values may have several lines, so scripts should add -json")
		return func(ctx context.Context, c call) error {
			switch {
			case *recursive:
				return getFolder(ctx, c)
			case c.json:
				return onKey(getJSON)(ctx, c)
			}
			return onKey(runGet)(ctx, c)
		}
	},
}

func runGet(ctx context.Context, c call) error {
	var value []byte // read completely first, so that a failure prints no partial value
	err := c.gateway.Retry(ctx, func() (bool, error) {
		resp, err := c.gateway.OpenValue(ctx, c.arg())
		if err != nil {
			return false, err
		}
		defer resp.Body.Close()
		value, err = readBody(resp.Body)
		return false, err
	})
	if c.needsTransaction(ctx, err) {
		value, err = c.getByTransaction(ctx)
	}
	if errors.Is(err, client.ErrNoKey) {
		return c.explainNoKey(ctx)
	} else if err != nil {
		return fmt.Errorf("get %s: %w", printable(c.arg()), err)
	}
	if output.IsTerminal(c.out) {
		value = output.ForTerminal(value)
	}
	_, err = c.out.Write(value)
	return err
}

// readBody reads the body of a response that is one value.
func readBody(body io.Reader) ([]byte, error) {
	value, err := io.ReadAll(io.LimitReader(body, input.MaxValue+1))
	if err != nil {
		return nil, client.Truncated(err)
	} else if len(value) > input.MaxValue {
		return nil, errors.New("the answer is larger than any value: is this a gateway of ringkv?")
	}
	return value, nil
}

// getJSON reads at /kv/, since Consul's API doesn't tell versions. So it can't read the keys that are in Consul.
func getJSON(ctx context.Context, c call) error {
	var rec record.Record
	err := c.gateway.Retry(ctx, func() (bool, error) {
		resp, err := c.gateway.Fetch(ctx, client.Request{Path: "/kv/", Key: c.arg(), Query: url.Values{"raw": {""}}})
		if err != nil {
			return false, err
		}
		defer resp.Body.Close()
		rec, err = readRecord(c.arg(), resp)
		return false, err
	})
	if f, ok := errors.AsType[*client.Failure](err); ok && f.Missing {
		if table, _ := readOwnKey[folderTable](ctx, c.gateway, record.FoldersKey); !table.isPinned(c.arg()) {
			return c.explainNoKey(ctx)
		}
		err = errNoVersion
	}
	if err != nil {
		return fmt.Errorf("get %s: %w", printable(c.arg()), err)
	}
	return c.printJSON(json.RawMessage(keyfile.AppendLine(nil, rec)))
}

var errNoVersion = errors.New("-consul-keys keeps this key in Consul, where it has no version: leave out -json")

// readRecord reads a response of /kv/ with a raw value.
func readRecord(key string, resp *http.Response) (rec record.Record, err error) {
	h := resp.Header
	if strings.HasPrefix(h.Get(keyname.WarningHeader), "-consul-keys") {
		return rec, errNoVersion
	}
	if rec.Version, err = record.ParseVersion(client.ETagVersion(resp)); err != nil {
		return rec, errors.New("the answer has no version: does a proxy change the header ETag?")
	}
	if rec.Key = key; h.Get("Content-Type") != "application/octet-stream" { // which stands for no type
		rec.Type = h.Get("Content-Type")
	}
	rec.Flags, _ = strconv.ParseUint(h.Get("Ringkv-Flags"), 10, 64) // the header is absent for 0
	if ttl, err := time.ParseDuration(h.Get("Ringkv-Ttl")); err == nil {
		now, _ := http.ParseTime(h.Get("Date")) // a proxy may have removed it
		rec.Expires = cmp.Or(now, time.Now()).Add(ttl).Unix()
	}
	rec.Value, err = readBody(resp.Body)
	return rec, err
}

func getFolder(ctx context.Context, c call) error {
	if c.folderAdvice() != "" {
		c.args = []string{c.arg() + "/"}
	}
	out, isTerminal := bufio.NewWriterSize(c.out, 64<<10), output.IsTerminal(c.out)
	err := c.scan(ctx, output.NewKeyCounter(c.out), func(rec record.Record) error {
		if !c.json {
			return printKeyAndText(out, rec.Key, rec.Value, isTerminal)
		}
		_, err := out.Write(output.EscapeJSON(keyfile.AppendLine(nil, rec), c.out))
		return err
	})
	return errors.Join(err, flush(out, err))
}
