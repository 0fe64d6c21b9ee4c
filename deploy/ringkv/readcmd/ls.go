package readcmd

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/keyspace"
	"ringkv/deploy/ringkv/internal/output"
)

var Ls = cli.Command{
	Name: "ls", Args: "[PREFIX]", About: "lists the keys and folders that begin with PREFIX",
	JSON: "print each key or folder as a JSON object on one line",
	More: `
  ringkv ls
  ringkv ls app/
  ringkv ls -r app/
  ringkv ls -l app/

Each line is a full name, in byte order. Without -r, a folder is one line that ends in
a slash. So ls app/ shows what is in that folder, and ls app shows app/ and apple. A
name with control characters is quoted. The exit status is 1 if the list is incomplete,
or if no key begins with PREFIX. In a pipe, -l prints no header, and separates its columns
by tabs. Times are local.

Keys that the ACL token can't read are left out. With -l, so are keys that are stored in Consul.`,
	Prepare: func(flags *cli.Flags) cli.RunFunc {
		recursive := flags.Bool("r", false, "list all keys recursively, instead of one level")
		long := flags.Bool("l", false, "also show each key's size in bytes, when it was written, when it expires, and "+
			"the session that holds its lock")
		return func(ctx context.Context, c cli.Call) error {
			c.Gateway.ReadAsMachine()
			if err := c.Gateway.CheckIsGateway(ctx); err != nil {
				return err
			} else if *long {
				return listDetails(ctx, c, *recursive)
			}
			return listNames(ctx, c, *recursive)
		}
	},
	NoMeans: "no key begins with PREFIX",
}

// lsPageSize is the most names that a gateway sends in one page.
const lsPageSize = 10_000

func listNames(ctx context.Context, c cli.Call, recursive bool) error {
	out, printed, sawFolder := bufio.NewWriterSize(c.Out, 64<<10), 0, false
	l := client.Lister{Gateway: c.Gateway, Prefix: c.Arg(), Recursive: recursive, PageSize: lsPageSize}
	progress := output.BeginReading(ctx, c.Arg(), c.Out)
	defer progress.Finish()
	err := client.ForEach(l.All(ctx), func(name string) error {
		printed++
		progress.Add(1)
		sawFolder = sawFolder || name == c.Arg()+"/"
		if c.JSON && !recursive && strings.HasSuffix(name, "/") && name != c.Arg() {
			return c.PrintJSON(listedFolder{name})
		} else if c.JSON {
			return c.PrintJSON(map[string]string{"key": name})
		}
		_, err := out.WriteString(listedName(name) + "\n")
		return err
	})
	err = errors.Join(err, flush(out, err))
	return explainList(ctx, c, printed, l.Filtered, sawFolder && !recursive, err)
}

// A listedFolder is what -json prints for a folder.
type listedFolder struct {
	Folder string `json:"folder"`
}

// A listedKey is what -l -json prints for a key.
type listedKey struct {
	client.Entry
	Time time.Time `json:"time"` // of the last write
}

// listedName returns a name as it is, unless it has control characters: then it is quoted.
func listedName(name string) string {
	if strings.ContainsFunc(name, output.IsInvisible) {
		return strconv.Quote(name)
	}
	return name
}

func listDetails(ctx context.Context, c cli.Call, recursive bool) (err error) {
	l := client.EntryLister{Gateway: c.Gateway, Prefix: c.Arg(), Recursive: recursive}
	printed, sawFolder := 0, false
	if c.JSON {
		progress := output.BeginReading(ctx, c.Arg(), c.Out)
		defer progress.Finish()
		err = client.ForEach(l.All(ctx), func(e client.Entry) error {
			progress.Add(1)
			if printed++; e.IsFolder {
				return c.PrintJSON(listedFolder{e.Key})
			}
			return c.PrintJSON(listedKey{e, e.Version.Moment().UTC()})
		})
	} else {
		printed, err = output.PrintRows(ctx, c.Out, "SIZE\tWRITTEN\tEXPIRES\tHOLDER\tKEY\n", 1,
			func(add func(string) error) error {
				progress := output.BeginReading(ctx, c.Arg(), nil)
				defer progress.Finish()
				return client.ForEach(l.All(ctx), func(e client.Entry) error {
					progress.Add(1)
					sawFolder = sawFolder || (e.IsFolder && e.Key == c.Arg()+"/")
					return add(describeEntry(e))
				})
			}, func(_ context.Context, row string) (string, error) { return row, nil })
	}
	return explainList(ctx, c, printed, l.Filtered, sawFolder, err)
}

// describeEntry returns a row of ls -l. Only its last column can have spaces.
func describeEntry(e client.Entry) string {
	const layout = "2006-01-02T15:04:05"
	size, written, expires := "-", "-", "-"
	if !e.IsFolder {
		size, written = strconv.FormatInt(e.Size, 10), e.Version.Time().Local().Format(layout)
	}
	if e.Expires != 0 {
		expires = time.Unix(e.Expires, 0).Format(layout)
	}
	return strings.Join([]string{size, written, expires, output.Printable(cmp.Or(e.Session, "-")), listedName(e.Key)}, "\t") + "\n"
}

// explainList returns the result of a list that has printed so many names and ended with err. sawFolder says that one
// of them was the argument with a slash.
func explainList(ctx context.Context, c cli.Call, printed int, filtered, sawFolder bool, err error) error {
	switch {
	case err != nil && printed > 0:
		return fmt.Errorf("the list is incomplete after %s: %w", output.Count(printed, "name"), err)
	case err != nil:
		return err
	case printed == 0 && (filtered || mayHideKeys(ctx, c)):
		return errNoneVisible
	case filtered:
		c.Hint(hiddenKeys)
	}
	if sawFolder && c.FolderAdvice() != "" {
		c.Inform("to list the keys in %s, add the slash", output.Printable(c.Arg()+"/"))
	}
	return c.ExplainEmptyList(printed, nil)
}

// mayHideKeys reports whether the client lacks the right to read all keys with the prefix. Consul's
// API doesn't tell a client without a token that its list was filtered, but /export refuses it.
func mayHideKeys(ctx context.Context, c cli.Call) bool {
	_, err := keyspace.FirstExported(ctx, c)
	return client.FailureOf(err).Name == "forbidden"
}
