package main

import (
	"context"
	"errors"
	"flag"
	"io"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"ringkv/deploy/ringkv/internal/clitest"
	gatewayserver "ringkv/gateway/server"
	"ringkv/hashring/base/machine"
	nodeserver "ringkv/node/server"
)

func TestAllHelpFitsATerminal(t *testing.T) {
	programs := map[string]func([]string, io.Writer) (func(context.Context) error, error){
		"ringkv": func(args []string, out io.Writer) (func(context.Context) error, error) {
			return clitest.Start(t, args, out)
		},
		"kvnode": func(args []string, out io.Writer) (func(context.Context) error, error) {
			return nodeserver.Start(machine.Machine{}, "dev", args, out)
		},
		"kvgateway": func(args []string, out io.Writer) (func(context.Context) error, error) {
			return gatewayserver.Start(machine.Machine{}, "dev", args, out)
		},
	}
	topics := []string{"ringkv", "kvnode", "kvgateway", "kvnode leave", "kvnode remove", "kvnode stop-now"}
	for _, c := range commands {
		topics = append(topics, "ringkv "+c.Name)
	}
	s, beforeTab := newTestScreen(t), regexp.MustCompile(`^.{0,7}\t`)
	for _, topic := range topics {
		printHelp := func(out io.Writer) {
			words := strings.Fields(topic + " -h")
			if _, err := programs[words[0]](words[1:], out); !errors.Is(err, flag.ErrHelp) {
				t.Fatalf("%s -h: %v", topic, err)
			}
		}
		var piped strings.Builder
		printHelp(&piped)
		for _, width := range []int{64, 80, 100} {
			s.resize(width)
			printHelp(s.device)
			text := s.page()
			for line := range strings.SplitSeq(text, "\n") {
				if utf8.RuneCountInString(beforeTab.ReplaceAllString(line, "        ")) > width {
					t.Errorf("%s -h prints on %d columns: %q", topic, width, line)
				}
			}
			hasAllWords := slices.Equal(strings.Fields(strings.ReplaceAll(text, "\\\n", "")), strings.Fields(piped.String()))
			if !hasAllWords || (width == 100 && text != piped.String()) {
				t.Errorf("on %d columns, %s -h prints\n%s\nand a pipe gets\n%s", width, topic, text, &piped)
			}
		}
	}
}
