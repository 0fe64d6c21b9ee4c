// Package rollouts lists the running rollouts, for ringkv rollouts and ringkv status. Start reading at Print.
package rollouts

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strings"
	"time"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/deploy/ringkv/internal/plan"
	"ringkv/gateway/formats/rollout"
	"ringkv/hashring/base/humantext"
)

const (
	// PollTimeout limits the wait for one look at a rollout.
	PollTimeout = 10 * time.Second
	// MaxNamed is how many machines or waves a remark names.
	MaxNamed = 6
)

// Print prints the rollouts whose folders overlap the argument, and returns their number.
func Print(ctx context.Context, c cli.Call) (int, error) {
	all, err := plan.RolloutsAround(ctx, c.Gateway, c.Arg())
	if err != nil {
		return 0, err
	}
	if len(all) > 0 {
		addMachines(ctx, c, all)
	}
	if c.JSON {
		return len(all), cli.PrintEach(c, all)
	}
	for _, s := range all {
		if err := PrintParagraphs(c, describeRunning(s)); err != nil {
			return 0, err
		}
	}
	return len(all), nil
}

// addMachines sets the names of the machines that have each change. They need Consul, and the rest of the list doesn't.
func addMachines(ctx context.Context, c cli.Call, all []rollout.Status) {
	ctx, cancel := context.WithTimeoutCause(ctx, PollTimeout/2, ErrNoAnswer)
	defer cancel()
	var named []rollout.Status
	if _, err := c.Gateway.FetchJSON(ctx, client.Request{Path: "/rollouts", Query: url.Values{"machines": {""}}}, &named); err != nil {
		c.Hint("the names of the machines are left out, since they can't be read: %v", err)
	}
	for _, s := range named {
		if i := slices.IndexFunc(all, func(listed rollout.Status) bool { return listed.ID == s.ID }); i >= 0 {
			all[i] = s
		}
	}
}

func describeRunning(s rollout.Status) []string {
	begun := 0
	for left := s.Reached; left > 0 && begun < len(s.Waves); begun++ {
		left -= s.Waves[begun]
	}
	sentences := []string{
		fmt.Sprintf("A change of %s is rolling out to %s since %s: %d of %s have it.", output.Printable(s.Folder),
			output.Printable(s.Service), output.ShortTime(s.Began), s.Reached, output.Count(s.Machines, "machine")),
		fmt.Sprintf("  Waves begun: %d of %d, with %s machines.", begun, len(s.Waves), FirstFew(s.Waves)),
		DescribeKeys(s.Keys, len(s.Keys)),
	}
	if s.ReachedMachines == nil {
		return sentences
	}
	machines := cmp.Or(FirstFew(s.ReachedMachines), "none yet")
	if unnamed := s.Reached - len(s.ReachedMachines); unnamed > 0 {
		machines = fmt.Sprintf("%d that Consul doesn't list for this token. Names need service:read and node:read", unnamed)
		if len(s.ReachedMachines) > 0 {
			machines = FirstFew(s.ReachedMachines) + ", and " + machines
		}
	}
	return append(sentences, "  Machines with the change: "+machines+".")
}

// DescribeKeys returns the line with the first keys that the token may read.
func DescribeKeys(readable []string, total int) string {
	if len(readable) == 0 {
		return "  Keys: none that this token may read."
	}
	named := readable[:min(len(readable), MaxNamed)]
	return "  Keys: " + humantext.AndMore(FirstFew(named), total-len(named)) + "."
}

func PrintParagraphs(c cli.Call, paragraphs []string) error {
	screen := output.ScreenOf(c.Out)
	for _, text := range paragraphs {
		if _, err := io.WriteString(c.Out, screen.Paragraph(text)); err != nil {
			return err
		}
	}
	return nil
}

var ErrNoAnswer = errors.New("the gateway or Consul doesn't respond in time")

// FirstFew lists the first of some names or numbers, and counts the others.
func FirstFew[T string | int](all []T) string {
	var named []string
	for _, each := range all[:min(len(all), MaxNamed)] {
		named = append(named, output.Printable(fmt.Sprint(each)))
	}
	return humantext.AndMore(strings.Join(named, ", "), len(all)-len(named))
}
