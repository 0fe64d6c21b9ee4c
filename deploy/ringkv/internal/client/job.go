package client

import (
	"context"
	"io"
	"net/http"
)

// This file follows the jobs of /folders, which may take minutes. A gateway sends a line of progress each second, and then
// the result or an error.

const linesType = "application/x-ndjson"

// A JobProgress says how far a gateway has come with a job.
type JobProgress struct {
	Phase       string
	Done, Total int // numbers of keys; Total is 0 if it is unknown
}

// FetchJob is FetchJSON for a job, and calls report with each line of progress.
func (c *Client) FetchJob(ctx context.Context, r Request, into any, report func(JobProgress)) ([]byte, error) {
	resp, err := c.Fetch(ctx, withHeader(r, "Accept", linesType))
	var result []byte
	if err == nil {
		result, err = readJobLines(resp, report)
	}
	if err != nil && ctx.Err() != nil {
		return nil, context.Cause(ctx)
	} else if err != nil {
		return nil, err
	}
	return result, Decode(result, into)
}

// readJobLines returns the last line of a job, unless that is an error.
func readJobLines(resp *http.Response, report func(JobProgress)) (result []byte, _ error) {
	mayHaveEffect := false
	err := EachLine(resp, func(text []byte) error {
		var line struct {
			Progress *JobProgress
			errorLine
		}
		switch err := Decode(text, &line); {
		case err != nil:
			return err
		case line.Progress != nil && line.Progress.Phase == "failed":
			mayHaveEffect = false
		case line.Progress != nil:
			mayHaveEffect = true
			report(*line.Progress)
		case line.Name != "":
			// A gateway that shuts down ends the stream with not_ready, whatever the job has done.
			mayBeShutdown := line.Name == "not_ready" && mayHaveEffect
			return &Failure{Problem: line.Problem, Status: line.Status, Transient: line.Retryable,
				NoEffect: line.Outcome == "none" && !mayBeShutdown}
		default:
			result = text
		}
		return nil
	})
	switch {
	case result != nil: // the job has ended, even if the end marker is lost
		return result, nil
	case err == nil:
		return nil, Truncated(io.ErrUnexpectedEOF)
	}
	return nil, err
}
