package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/dustin/go-humanize"
	"golang.org/x/term"

	"ringkv/deploy/internal/client"
	"ringkv/deploy/internal/output"
	"ringkv/hashring/poll"
)

var topCommand = command{
	name: "top", run: top,
	about: "shows the busiest keys, folders and clients of all gateways",
	json:  "print the report once, as a JSON object on one line",
	more: `
  ringkv top
  ringkv top | less

On a terminal, top refreshes until Ctrl-C. In a pipe it prints once, and exits with 1 if a
gateway doesn't answer. Rates are averages over the last 10 seconds, and are estimated for a
gateway with more than 1,024 requests a second. Rows are ranked by requests, not by bytes.

A request for keys counts when it ends, whether it has succeeded or not. A folder counts its
lists and all keys below it. Clients that are still waiting don't show: ringkv readers lists
those. Nor do requests that go directly to nodes. To see a gateway that doesn't answer the
others, or one that runs with -nodes, ask it with -gateway.

A client is an address, a user agent and the description of an ACL token. With a token, top
shows only the keys and folders that the token may read. The table of clients needs key:read
on all keys.`,
}

const topRefresh = 2 * time.Second

// A topReport is the response of /top.
type topReport struct {
	Seconds, Gateways int
	Silent            []string
	Restricted        bool
	Requests          float64 `json:"requests_per_second"`
	Keys, Folders     []topRow
	Clients           []struct {
		Address, Token string
		UserAgent      string  `json:"user_agent"`
		Requests       float64 `json:"requests_per_second"`
	}
}

// A topRow is about either a key or a folder.
type topRow struct {
	Key, Folder, Client string
	Reads               float64 `json:"reads_per_second"`
	Writes              float64 `json:"writes_per_second"`
	Bytes               float64 `json:"bytes_per_second"`
	ClientRequests      float64 `json:"client_requests_per_second"`
}

func top(ctx context.Context, c call) error {
	report, raw, err := fetchTop(ctx, c.gateway)
	switch {
	case err != nil:
		return err
	case c.json:
		err = c.printJSON(raw)
	case output.IsTerminal(c.out):
		return refreshTop(ctx, c, report)
	default:
		_, err = io.WriteString(c.out, report.text(math.MaxInt))
	}
	if err != nil || len(report.Silent) == 0 {
		return err
	}
	return fmt.Errorf("the requests of some gateways are missing: %s", output.Line(strings.Join(report.Silent, ", ")))
}

func fetchTop(ctx context.Context, gateway *client.Client) (report topReport, raw json.RawMessage, err error) {
	raw, err = gateway.FetchJSON(ctx, client.Request{Path: "/top"}, &report)
	if f, failed := errors.AsType[*client.Failure](err); failed && f.Answer.Error == "not_found" {
		err = errors.New("the gateway is too old for top: upgrade it, or name a newer one with -gateway")
	}
	return report, raw, err
}

// refreshTop draws reports on a terminal until ctx is done. It outlasts errors, since an overloaded or restarting
// gateway is when people watch.
func refreshTop(ctx context.Context, c call, report topReport) error {
	const (
		clearScreen  = "\x1b[H\x1b[J"
		noWrap, wrap = "\x1b[?7l", "\x1b[?7h"
	)
	for err := error(nil); ctx.Err() == nil; report, _, err = fetchTop(ctx, c.gateway) {
		_, height, _ := term.GetSize(int(c.out.(*os.File).Fd())) // 0 if the terminal doesn't say
		screen := noWrap + report.screen(cmp.Or(height, 24)) + wrap
		if err != nil {
			screen = fmt.Sprintf("%s\nTrying again every %v.\n", output.Line(err.Error()), topRefresh)
		}
		if _, err := io.WriteString(c.out, clearScreen+screen); err != nil {
			return err
		}
		poll.Pause(ctx, topRefresh)
	}
	return nil
}

// screen is text with as many rows as leave the cursor within height lines.
func (r topReport) screen(height int) (text string) {
	for rows := max(height, 1); rows > 0; rows-- {
		if text = r.text(rows); strings.Count(text, "\n") < height {
			break
		}
	}
	return text
}

// text returns the report with at most rows lines in each of its lists.
func (r topReport) text(rows int) string {
	var b strings.Builder
	table := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	line := func(format string, args ...any) { _, _ = fmt.Fprintf(table, format+"\n", args...) } // to memory
	gateways := "1 gateway"
	if r.Gateways != 1 {
		gateways = fmt.Sprint(r.Gateways, " gateways")
	}
	line("%s requests a second at %s, in the last %d seconds", formatRate(r.Requests), gateways, r.Seconds)
	if len(r.Silent) > 0 {
		line("Gateways that didn't answer (%d):", len(r.Silent))
	}
	for _, reason := range r.Silent[:min(len(r.Silent), rows)] {
		line("  %s", output.Line(reason))
	}
	loads := func(title string, list []topRow) {
		for i, row := range list[:min(len(list), rows)] {
			if i == 0 {
				line("\n READS/S  WRITES/S   BYTES/S  %s\tBUSIEST CLIENT", title)
			}
			share := min(100*row.ClientRequests/(row.Reads+row.Writes), 100)
			line("%8s  %8s  %8s  %s\t%3.0f %%  %s", formatRate(row.Reads), formatRate(row.Writes),
				humanize.IBytes(uint64(row.Bytes)), printable(row.Key+row.Folder), share, printable(row.Client))
		}
	}
	loads("KEY", r.Keys)
	loads("FOLDER", r.Folders)
	for i, c := range r.Clients[:min(len(r.Clients), rows)] {
		if i == 0 {
			line("\nREQUESTS/S  CLIENT\tUSER AGENT\tTOKEN")
		}
		line("%10s  %s\t%s\t%s", formatRate(c.Requests), printable(c.Address), printable(cmp.Or(c.UserAgent, "-")),
			printable(cmp.Or(c.Token, "-")))
	}
	if r.Restricted {
		line("\nThis is only what your token may read. The table of clients needs key:read on all keys.")
	}
	_ = table.Flush() // to memory
	return b.String()
}

// formatRate keeps the decimal only of a small rate, as in 2.5 and 1,210.
func formatRate(rate float64) string {
	if rate >= 10 {
		rate = math.Round(rate)
	}
	return humanize.Commaf(rate)
}
