// Command timed runs go test with its arguments, and appends the seconds of each test, of each package and
// of the whole run to the file that TEST_TIMES names. CI reports from that file, whose lines are:
//
//	test    SECONDS s  PACKAGE NAME
//	package SECONDS s  TARGET PACKAGE
//	run     SECONDS s  TARGET
//
// TARGET is the make target in TEST_TARGET. Like go test without -v, it prints the result of each package,
// and the output of the tests that didn't pass.
package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"
)

// An event is a line of go test -json.
type event struct {
	Action, Package, Test, Output string
	Elapsed                       float64
}

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "go test:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	times, err := os.OpenFile(os.Getenv("TEST_TIMES"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return fmt.Errorf("open the file that TEST_TIMES names: %w", err)
	}
	began := time.Now()
	test := exec.Command("go", append([]string{"test", "-json"}, args...)...)
	test.Stderr = os.Stderr
	events, err := test.StdoutPipe()
	if err == nil {
		err = test.Start()
	}
	if err == nil {
		err = errors.Join(report(events, times, slices.Contains(args, "-race")), test.Wait())
	}
	return errors.Join(err, record(times, "run", time.Since(began).Seconds(), os.Getenv("TEST_TARGET")), times.Close())
}

func record(times io.Writer, kind string, seconds float64, what string) error {
	_, err := fmt.Fprintf(times, "%s %7.1f s  %s\n", kind, seconds, what)
	return err
}

// printOutput prints the output of a package. Tests of clusters end with long logs, which push the reason for a failure
// out of sight. So the lines before those logs are repeated above the test's verdict.
func printOutput(output []event) {
	const repeated = 8
	before, hasLogs := map[string][]string{}, map[string]bool{}
	for _, e := range output {
		hasLogs[e.Test] = hasLogs[e.Test] || strings.Contains(e.Output, ": the end of the log")
		if !hasLogs[e.Test] {
			before[e.Test] = append(before[e.Test], e.Output)
		} else if lines := before[e.Test]; strings.HasPrefix(strings.TrimSpace(e.Output), "--- FAIL") {
			fmt.Print("    before the logs:\n", strings.Join(lines[max(0, len(lines)-repeated):], ""))
		}
		fmt.Print(e.Output)
	}
}

func report(events io.Reader, times io.Writer, race bool) (err error) {
	note := ""
	if race {
		note = " -race"
	}
	held := map[string][]event{} // by package: the output of tests that haven't passed
	for in := bufio.NewReader(events); ; {
		line, readErr := in.ReadBytes('\n')
		var e event
		switch {
		case json.Unmarshal(line, &e) != nil:
			fmt.Print(string(line))
		case e.Action == "build-output":
			fmt.Print(e.Output)
		case e.Action == "output":
			if e.Output != "PASS\n" && !strings.HasPrefix(e.Output, "=== ") {
				held[e.Package] = append(held[e.Package], e)
			}
		case e.Action != "pass" && e.Action != "skip" && e.Action != "fail":
		case e.Test == "":
			printOutput(held[e.Package])
			delete(held, e.Package)
			err = errors.Join(err, record(times, "package", e.Elapsed, os.Getenv("TEST_TARGET")+" "+e.Package))
		default:
			if e.Action != "fail" {
				held[e.Package] = slices.DeleteFunc(held[e.Package], func(o event) bool { return o.Test == e.Test })
			}
			if !strings.Contains(e.Test, "/") {
				err = errors.Join(err, record(times, "test", e.Elapsed, e.Package+" "+e.Test+note))
			}
		}
		if readErr != nil {
			return err
		}
	}
}
