package clustercmd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/hashring/base/poll"
)

var Top = cli.Command{
	Name: "top", Run: top,
	About: "shows the busiest keys, folders and clients of all gateways",
	JSON:  "print the report once, as a JSON object on one line",
	More: `
  ringkv top
  ringkv top | less

On a terminal, top refreshes until q or Ctrl-C. In a pipe it prints once, and exits with 1 if a
gateway doesn't respond. Rates are averages over the last 10 seconds, and are estimated for a
gateway with more than 1,024 requests a second. For the order, 10 kB count as one request.

A request for keys counts when it ends, whether it has succeeded or not. A folder counts its
lists and all keys below it. Requests that go directly to nodes don't show. To see a gateway
that doesn't respond to the others, or one that runs with -nodes, ask it with -gateway.

The last table has the clients that hold 100 connections or 1 MiB of -max-inflight at a gateway
now. WAITING counts their blocking queries and streams. ringkv readers lists who waits for a key.

A client is an address, a user agent and the description of an ACL token. With a token, top
shows only the keys and folders that the token may read. The tables of clients need key:read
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
		Bytes          float64 `json:"bytes_per_second"`
	}
	Holders []struct {
		Address, Token       string
		UserAgent            string `json:"user_agent"`
		Connections, Waiting int64
		Bytes                uint64 `json:"inflight_bytes"`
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

func top(ctx context.Context, c cli.Call) error {
	report, raw, err := fetchTop(ctx, c.Gateway)
	switch {
	case err != nil:
		return err
	case c.JSON:
		err = c.PrintJSON(raw)
	case output.IsTerminal(c.Out):
		return refreshTop(ctx, c, report)
	default:
		_, err = io.WriteString(c.Out, report.text(output.Screen{}, math.MaxInt))
	}
	if err != nil || len(report.Silent) == 0 {
		return err
	}
	return fmt.Errorf("the requests of some gateways are missing: %s", output.Line(strings.Join(report.Silent, ", ")))
}

func fetchTop(ctx context.Context, gateway *client.Client) (report topReport, raw json.RawMessage, err error) {
	raw, err = gateway.FetchJSON(ctx, client.Request{Path: "/top"}, &report)
	if client.FailureOf(err).Name == "not_found" {
		err = errors.New("this is a node, which has no top: name a gateway with -gateway")
	}
	return report, raw, err
}

// refreshTop draws reports on a terminal until the user quits. It outlasts errors, since an overloaded or restarting
// gateway is when people watch.
func refreshTop(ctx context.Context, c cli.Call, report topReport) error {
	const clearScreen = "\x1b[H\x1b[J"
	ctx, stop := output.UntilQuitKey(ctx, c.In)
	defer stop()
	for err := error(nil); ctx.Err() == nil; report, _, err = fetchTop(ctx, c.Gateway) {
		screen := report.screen(output.ScreenOf(c.Out))
		if err != nil {
			screen = fmt.Sprintf("%s\nTrying again every %v.\n", output.Line(err.Error()), topRefresh)
		}
		if _, err := io.WriteString(c.Out, clearScreen+strings.ReplaceAll(screen, "\n", "\r\n")); err != nil {
			return err
		}
		poll.Pause(ctx, topRefresh)
	}
	return nil
}

// screen is text with as many rows as leave the cursor on the screen.
func (r topReport) screen(s output.Screen) string {
	rows, plain := s.Height, output.Screen{Width: s.Width}
	for rows > 1 && s.Lines(r.text(plain, rows)) >= s.Height {
		rows--
	}
	return r.text(s, rows)
}

// text returns the report with at most so many rows in each of its lists.
func (r topReport) text(s output.Screen, rows int) string {
	var b strings.Builder
	line := func(format string, args ...any) { fmt.Fprintf(&b, format+"\n", args...) }
	table := func(header, body string) {
		if body != "" {
			b.WriteString("\n" + s.AlignCompact(header+"\n"+body))
		}
	}
	gateways := output.Count(r.Gateways, "gateway")
	line("%s requests a second at %s, in the last %d seconds", formatRate(r.Requests), gateways, r.Seconds)
	if len(r.Silent) > 0 {
		line("Gateways that didn't answer (%d):", len(r.Silent))
	}
	for _, reason := range r.Silent[:min(len(r.Silent), rows)] {
		line("  %s", output.Line(reason))
	}
	loads := func(title string, list []topRow) {
		body := ""
		for _, row := range list[:min(len(list), rows)] {
			share := min(100*row.ClientRequests/(row.Reads+row.Writes), 100)
			body += fmt.Sprintf("%8s\t%8s\t%8s\t%s\t%3.0f %%  %s\n", formatRate(row.Reads), formatRate(row.Writes),
				humanize.IBytes(uint64(row.Bytes)), output.Printable(row.Key+row.Folder), share, output.Printable(row.Client))
		}
		table(" READS/S\tWRITES/S\t BYTES/S\t"+title+"\tBUSIEST CLIENT", body)
	}
	loads("KEY", r.Keys)
	loads("FOLDER", r.Folders)
	clients := ""
	for _, c := range r.Clients[:min(len(r.Clients), rows)] {
		clients += fmt.Sprintf("%10s\t%s\t%s\t%s\t%8s\n", formatRate(c.Requests), output.Printable(c.Address),
			output.Printable(cmp.Or(c.UserAgent, "-")), output.Printable(cmp.Or(c.Token, "-")), humanize.IBytes(uint64(c.Bytes)))
	}
	table("REQUESTS/S\tCLIENT\tUSER AGENT\tTOKEN\t BYTES/S", clients)
	holders := ""
	for _, h := range r.Holders[:min(len(r.Holders), rows)] {
		holders += fmt.Sprintf("%11s\t%7s\t%8s\t%s\t%s\t%s\n", humanize.Comma(h.Connections), humanize.Comma(h.Waiting),
			humanize.IBytes(h.Bytes), output.Printable(h.Address), output.Printable(cmp.Or(h.UserAgent, "-")),
			output.Printable(cmp.Or(h.Token, "-")))
	}
	table("CONNECTIONS\tWAITING\t  MEMORY\tCLIENT\tUSER AGENT\tTOKEN", holders)
	if r.Restricted {
		line("\nThis is only what your token may read. The table of clients needs key:read on all keys.")
	}
	return b.String()
}

// formatRate keeps the decimal only of a small rate, as in 2.5 and 1,210.
func formatRate(rate float64) string {
	if rate >= 10 {
		rate = math.Round(rate)
	}
	return humanize.Commaf(rate)
}
