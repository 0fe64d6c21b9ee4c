package mover

import (
	"context"
	"encoding/json"
	"net/http"
	"strings"
	"sync"
	"time"

	"ringkv/gateway/httpapi"
)

// This file runs the jobs that may take minutes. A client that accepts lines of JSON gets one each second, which also keeps
// proxies from closing its connection. The last line is the result, or the error.
//
//	{"progress":{"phase":"copy","done":120000,"total":1000000}}

const progressInterval = time.Second

// A phase is a part of a job that goes through many keys.
type phase string

const (
	phaseList    phase = "list"     // reading the keys' names
	phaseCompare phase = "compare"  // comparing the keys, without a change
	phaseCopy    phase = "copy"     // comparing all keys, and copying those that differ
	phaseCatchUp phase = "catch-up" // copying the keys that have changed meanwhile
	phaseCutover phase = "cutover"  // requests wait
	phaseVerify  phase = "verify"   // after an adoption: looking for direct writes in Consul
	phaseCleanup phase = "cleanup"  // after a release: deleting the old copies in ringkv
	phaseDelete  phase = "delete"   // deleting old copies in Consul
	// phaseFailed precedes an error that has changed no owner. The error alone doesn't prove that, because a shutdown
	// replaces it with its own.
	phaseFailed phase = "failed"
)

// A progressReport says how far a job has come.
type progressReport struct {
	Phase phase `json:"phase"`
	Done  int   `json:"done"`            // the number of keys that the phase has gone through
	Total int   `json:"total,omitempty"` // about how many it has in all; 0 if that is unknown
}

// A progress is the current progressReport of a job. It is safe for concurrent use.
type progress struct {
	mu     sync.Mutex // guards report
	report progressReport
}

// begin starts a phase. The passes within the cutover don't, since it matters more that requests wait.
func (p *progress) begin(next phase, total int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.report.Phase == phaseCutover && (next == phaseList || next == phaseCompare || next == phaseCopy) {
		next = phaseCutover
	}
	p.report = progressReport{Phase: next, Total: total}
}

// resume goes back to an earlier report, after an interruption by other phases.
func (p *progress) resume(report progressReport) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.report = report
}

func (p *progress) add(keys int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.report.Done += keys
}

func (p *progress) current() progressReport {
	p.mu.Lock()
	defer p.mu.Unlock()
	report := p.report
	if report.Total > 0 {
		report.Total = max(report.Total, report.Done)
	}
	return report
}

// respondLong runs a job, and responds with its result. Its connection counts against the limit for blocking queries, and
// not the one for ordinary connections. The job's context ends when the operator disconnects, or when the gateway stops.
func respondLong[Result any](w http.ResponseWriter, r *http.Request, p *progress,
	job func(context.Context) (Result, error)) (err error) {
	p.begin(phaseList, 0)
	var res Result
	if strings.Contains(r.Header.Get("Accept"), "application/x-ndjson") {
		streamErr := httpapi.Stream(w, r, func(ctx context.Context, _ func(error)) error {
			reportWhile(w, p, func() { res, err = job(ctx) })
			if err != nil && httpapi.Begun(w) && !httpapi.ProblemOf(err).Unknown {
				sendProgress(w, progressReport{Phase: phaseFailed})
			}
			if err != nil {
				return err
			}
			return json.NewEncoder(w).Encode(res)
		})
		if err != nil && !httpapi.Begun(w) {
			return err // in a shutdown, the stream's error wouldn't say that a switch may have happened
		}
		return streamErr
	}
	if !httpapi.Wait(r, func(ctx context.Context) { res, err = job(ctx) }) {
		return httpapi.Overloaded.WithDetail("too many clients wait for changes here: ask another gateway")
	} else if err != nil {
		return err
	}
	return httpapi.JSON(w, http.StatusOK, res)
}

// reportWhile writes lines of progress until job has returned. A client that reads slowly doesn't hold up the job.
func reportWhile(w http.ResponseWriter, p *progress, job func()) {
	var running sync.WaitGroup
	defer running.Wait()
	done := make(chan struct{})
	running.Go(func() {
		defer close(done)
		job()
	})
	ticker := time.NewTicker(progressInterval)
	defer ticker.Stop()
	for {
		select {
		case <-done:
			return
		case <-ticker.C:
			sendProgress(w, p.current())
		}
	}
}

func sendProgress(w http.ResponseWriter, report progressReport) {
	// If these fail, the client is gone, and the job's context ends.
	_ = json.NewEncoder(w).Encode(map[string]progressReport{"progress": report})
	_ = http.NewResponseController(w).Flush()
}
