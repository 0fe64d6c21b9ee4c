package output

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
)

// A Printer prints the results of a command.
type Printer struct {
	*Console
	Out   io.Writer
	JSON  bool // -json is set
	Quiet bool // hides summaries. Unlike Console.Quiet, it is unset if a summary is the result
}

// PrintJSON prints a result as one line.
func (p Printer) PrintJSON(result any) error {
	var line bytes.Buffer
	encoder := json.NewEncoder(&line)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(result); err != nil {
		return err
	}
	p.HideProgress(p.Out)
	_, err := p.Out.Write(EscapeJSON(line.Bytes(), p.Out))
	return err
}

// PrintSummary prints the line that says what a command has changed, except in quiet mode. If standard output doesn't
// take the line, standard error gets it.
func (p Printer) PrintSummary(format string, args ...any) error {
	if p.Quiet {
		return nil
	}
	line := fmt.Sprintf(format, args...)
	_, err := io.WriteString(p.Out, line+"\n")
	if err != nil || WasClosed(p.Out) {
		p.Insist("%s", line)
	}
	return err
}

// ExplainLostOutcome keeps an error of the output from passing for a failure of the change. It returns nil for nil.
func ExplainLostOutcome(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("the command has run, but can't print its outcome: %w", err)
}
