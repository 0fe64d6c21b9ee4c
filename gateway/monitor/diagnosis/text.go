package diagnosis

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/docker/go-units"
)

// Text returns what a terminal shows of s: a sentence, a table of the nodes, and what to do.
func (s *Status) Text() string {
	b := new(strings.Builder)
	table := tabwriter.NewWriter(b, 0, 0, 2, ' ', 0)
	nodes, notes := s.TextParts()
	_, _ = io.WriteString(table, nodes) // a Builder takes everything
	_ = table.Flush()
	return s.Summary + "\n\n" + b.String() + notes
}

// TextParts returns what follows the summary in Text: the table of nodes, with tabs between its cells, and the rest.
func (s *Status) TextParts() (nodes, notes string) {
	b := new(strings.Builder)
	rows := new(strings.Builder)
	header := "NODE\tSTATE\tZONE\tWEIGHT\tKEYS\tSIZE\tDISK FREE\tVERSION\tADDRESS"
	hasNotes := slices.ContainsFunc(s.Nodes, func(n Node) bool { return n.Reason != "" })
	if hasNotes {
		header += "\tNOTE"
	}
	hasMemory := slices.ContainsFunc(s.Nodes, func(n Node) bool { return n.Report != nil && n.MemoryFree != nil })
	if hasMemory {
		header += "\tMEMORY FREE" // last, since scripts count the columns
	}
	fmt.Fprintln(rows, header)
	for _, n := range s.Nodes {
		keys, size, free, memory, version := "-", "-", "-", "-", "-"
		if n.Report != nil {
			keys, size, version = fmt.Sprint(n.Keys), bytes(n.Bytes), n.Version
			if n.Free != nil {
				free = bytes(*n.Free)
			}
			if n.MemoryFree != nil {
				memory = bytes(*n.MemoryFree)
			}
		}
		fmt.Fprintf(rows, "%s\t%s\t%s\t%d\t%s\t%s\t%s\t%s\t%s",
			n.ID, n.State, cmp.Or(n.Zone, "-"), n.Weight, keys, size, free, printable(version), printable(cmp.Or(n.Address, "-")))
		if hasNotes {
			fmt.Fprint(rows, "\t", cmp.Or(n.Reason, "-"))
		}
		if hasMemory {
			fmt.Fprint(rows, "\t", memory)
		}
		fmt.Fprintln(rows)
	}
	if s.Backup != nil {
		fmt.Fprintf(b, "\n%s\n", s.Backup.sentence(time.Now()))
	} else if s.BackupUnknown {
		fmt.Fprint(b, "\nThe last backup is unknown, since the nodes that record it don't respond.\n")
	}
	if s.Move != nil {
		fmt.Fprintf(b, "\nRebalancing because %s: %.0f %% done", s.Move.Why, 100*s.Move.Progress)
		if left := s.Left(); left > 0 {
			text := units.HumanDuration(max(left.Round(time.Second), time.Second))
			fmt.Fprintf(b, ", about %s left", strings.TrimPrefix(text, "About "))
		}
		if len(s.Awaited) > 0 {
			fmt.Fprintf(b, ".\nThe move is blocked: it needs the data of %s",
				strings.Join(s.Awaited, ", "))
		}
		if len(s.AwaitedRoom) > 0 {
			fmt.Fprintf(b, ".\nThe move may be blocked by the full disk of %s", strings.Join(s.AwaitedRoom, ", "))
		}
		fmt.Fprintln(b, ".")
	}
	for i, d := range s.Deletions {
		if i == 0 {
			fmt.Fprintln(b)
		}
		fmt.Fprintln(b, d.sentence())
	}
	for i, todo := range s.Todo {
		if i == 0 {
			fmt.Fprintln(b, "\nTo do:")
		}
		if i+1 < len(s.Todo) && s.Todo[i+1].Do == todo.Do {
			fmt.Fprintf(b, "  %s;\n", todo.Trouble)
			continue
		}
		do := "    " + todo.Do + "."
		if len(do) > 80 {
			do = strings.ReplaceAll(do, ". ", ".\n    ")
		}
		fmt.Fprintf(b, "  %s:\n%s\n", todo.Trouble, do)
	}
	if s.Gateways != nil { // last, since scripts count the lines
		fmt.Fprintf(b, "\n%s\n", s.Gateways.sentence())
	}
	return rows.String(), b.String()
}

func bytes(n int64) string {
	return units.CustomSize("%.1f %s", float64(n), 1024, []string{"B", "KiB", "MiB", "GiB", "TiB", "PiB"})
}
