package changecmd

import (
	"context"
	"fmt"
	"net/http"
	"slices"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/deploy/ringkv/internal/plan"
	"ringkv/deploy/ringkv/internal/rollouts"
	"ringkv/gateway/formats/rollout"
	"ringkv/gateway/program/settings"
)

const rolloutsPath = "/rollouts/"

var Rollouts = cli.Command{
	Name: "rollouts", Args: "[PREFIX]", About: "lists the running rollouts of apply -rollout, or aborts one",
	More: `
  ringkv rollouts
  ringkv rollouts -abort -m "errors in checkout" app/
  ringkv rollouts -ended app/

Each rollout is listed with its keys and the machines that have the change, as far as the
token may read them. After -abort, all machines get the stored keys again, and the apply fails.`,
	Reason: "with -abort, the `reason` for that, which the apply and -ended show",
	JSON:   "print each rollout as a JSON object on one line",
	Prepare: func(flags *cli.Flags) cli.RunFunc {
		abort := flags.Bool("abort", false, "roll back the rollout of the folder PREFIX. This needs key:write on its keys")
		ended := flags.Bool("ended", false, "list the last rollouts that have ended, and who has begun and aborted them")
		return func(ctx context.Context, c cli.Call) error {
			switch {
			case *abort && *ended:
				return &settings.UsageError{Problem: "-ended only lists rollouts: leave out -ended, or -abort"}
			case *abort:
				return abortRollout(ctx, c)
			case c.Gateway.Reason != "":
				return &settings.UsageError{Problem: "-m is the reason for an abort: add -abort, or leave out -m"}
			case *ended:
				return printEndedRollouts(ctx, c)
			}
			n, err := rollouts.Print(ctx, c)
			if n == 0 && err == nil {
				c.Inform("no rollout is running here. -ended lists the last ones")
			}
			return err
		}
	},
}

func abortRollout(ctx context.Context, c cli.Call) error {
	if c.Arg() == "" {
		return &settings.UsageError{Problem: "name the rollout's folder, as in ringkv rollouts -abort app/"}
	}
	var ended rollout.Status
	request := client.Request{Method: http.MethodDelete, Path: rolloutsPath + cli.AsFolder(c.Arg())}
	if err := c.Gateway.Call(ctx, request, &ended); err != nil {
		return err
	} else if c.JSON {
		return c.PrintJSON(ended)
	}
	c.Inform("rolled back on %d of %s", ended.Reached, output.Count(ended.Machines, "machine"))
	return nil
}

func printEndedRollouts(ctx context.Context, c cli.Call) error {
	var all []rollout.Ended
	if _, err := c.Gateway.FetchJSON(ctx, client.Request{Path: "/ended-rollouts"}, &all); err != nil {
		return err
	}
	if len(all) == 0 {
		c.Inform("the cluster has no record of a rollout that has ended, and that this token may read")
		return nil
	}
	c.Inform("the cluster keeps only its last rollouts. These go back to %s", output.ShortTime(all[0].Began))
	all = slices.DeleteFunc(all, func(e rollout.Ended) bool { return !plan.Overlaps(e.Folder, c.Arg()) })
	if c.JSON {
		return cli.PrintEach(c, all)
	}
	for _, e := range all {
		end := "  It " + e.HowItEnded() + "."
		if !e.Ended.IsZero() {
			end = fmt.Sprintf("  At %s, it %s.", output.ShortTime(e.Ended), e.HowItEnded())
		}
		if err := rollouts.PrintParagraphs(c, []string{
			fmt.Sprintf("A change of %s was rolled out to %s at %s, and has reached %d of %s.", output.Printable(e.Folder),
				output.Printable(e.Service), output.ShortTime(e.Began), e.Reached, output.Count(e.Machines, "machine")),
			rollouts.DescribeKeys(e.Keys, e.KeyCount), "  It was begun by " + e.BegunBy.WithReason() + ".", end,
		}); err != nil {
			return err
		}
	}
	return nil
}
