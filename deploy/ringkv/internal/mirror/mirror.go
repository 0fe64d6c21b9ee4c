// Package mirror keeps a folder of one cluster, the target, equal to a folder of another cluster, the source.
//
//	source's /watch/ ──► queue of parts ──► what differs from the target ──► guards ──► steps ──► target's /mirrors/
//
// A step is one transaction of up to 1,023 keys and the checkpoint, in which each must have the version that the mirror
// expects. The checkpoint is the only state: after any failure, the mirror begins again from there. So it may be killed
// at any time, a second mirror is a standby, and Promote ends all mirrors by changing the checkpoint.
//
// A mirror keeps nothing about the keys that don't change, so its memory doesn't depend on the folder's size.
//
// Start reading at run.follow. guards.go has the reasons for which a mirror stops, large.go what happens if the
// changes don't fit into memory, and comparison.go how the copy is checked against the source.
package mirror

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"sync"
	"time"

	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/formats/capacity"
	"ringkv/gateway/formats/checkpoint"
	"ringkv/hashring/base/poll"
)

// Options describe one run of ringkv mirror.
type Options struct {
	*output.Console
	Source, Target *client.Client
	// From and Folder are the folder's names in the source and in the target. Both are empty for all keys.
	From, Folder string
	// Exclude has the sorted prefixes, relative to the folder, whose keys are neither copied nor compared.
	Exclude []string
	// MaxDelete is the percentage of its keys that the folder may lose within a minute. With 100, a new mirror also
	// takes a source without keys.
	MaxDelete int
	// Once ends the run at the first complete copy.
	Once bool
	// Replace, unless nil, lets the mirror start over, whatever the target has. It returns nil to allow a
	// Replacement. It needs Once.
	Replace func(context.Context, Replacement) error
}

// A run is the state of Run. A restart reads all that it needs of it from the target.
type run struct {
	Options
	targetRecords recordReader

	cluster        checkpoint.List       // the target's last answer to GET /mirrors
	at             checkpoint.Checkpoint // the last checkpoint; it names no source before the first step
	isLoaded       bool
	expiringKeys   int       // about how many keys of the copy have a TTL
	nextComparison time.Time // when load has to look for other writers again
	lastVerified   time.Time // when it has last done so
	unverifiedKeys int       // how many keys the mirror has written since
	writers        writers
	comparison     comparison

	queue   *queue  // has the parts of the present stream
	backlog []*part // the parts that have left the queue, beginning with the one that is being applied
	// readsSingly says that the target has rejected a look-up of several keys since the stream began.
	readsSingly bool

	// batch is the unfinished one, or nil.
	batch *batch
	// approved is nil unless the batch has passed a survey.
	approved *approval
	size     folderSize

	// recent is nil until advanceWindow has seen the checkpoint.
	recent *recentChanges
	young  youngKeys
	// inheritedYoung is what is left of the Checkpoint.YoungKeys that the run has found at its start.
	inheritedYoung int

	consent consent
	// copiesOfTarget are the source's checkpoints of mirrors in the other direction.
	copiesOfTarget []checkpoint.Checkpoint
	// explained runs explainArguments.
	explained sync.Once

	steps    int    // how many steps the target has acknowledged
	parts    int    // how many parts with keys have arrived
	wasFull  bool   // the target has refused new keys since the last complete batch
	reported string // the last failure that was printed since the mirror was up to date
}

const (
	// The limit of the pause after a failure doubles from minBackoff, and a pause lasts at least a third of it. A full
	// target gets longer pauses, since each attempt may have to read the whole source.
	minBackoff       = 375 * time.Millisecond
	maxBackoff       = 12 * time.Second
	maxBackoffIfFull = 48 * time.Second
	// maxBackoffIfCut applies to a service while no gateway responds. Its attempts then load nobody, and the last pause adds to
	// the lag.
	maxBackoffIfCut = 2 * time.Second
	// maxFailures is how many attempts in a row may fail without a step before Once gives up.
	maxFailures = 8
	// maxRereads is how often one attempt may read its batch again.
	maxRereads = 3
	// headerTimeout leaves the source's gateway the time to read a large folder, and the target's to commit a large step.
	headerTimeout = time.Minute
)

// Run mirrors until ctx ends, a retry can't help, or Once is fulfilled. Only then it returns nil.
func Run(ctx context.Context, o Options) error {
	o.Source.SetHeaderTimeout(headerTimeout)
	o.Target.SetHeaderTimeout(headerTimeout)
	o.Target.MuteNameWarnings() // the source has chosen the names
	r := &run{Options: o, targetRecords: exportsOf(o.Target), young: youngKeys{}}
	defer r.dropBatch()
	var err error
	lastStep := time.Now()
	backoff := poll.Backoff{First: minBackoff, MinShare: 1.0 / 3, Random: rand.Float64}
	for failures := 0; ; failures++ {
		stepsBefore := r.steps
		partsBefore := r.parts
		r.comparison.hasCaughtUp, r.comparison.hasDigest = false, false
		err = r.follow(ctx, errors.Is(err, errOtherMirror) && !r.Once)
		for i := 0; i < maxRereads && errors.Is(err, errReadAgain); i++ {
			err = r.follow(ctx, false)
		}
		if !errors.Is(err, errRepair) {
			r.abandonRepair()
		}
		hasAdvanced := (r.steps > stepsBefore && !r.comparison.isStuck()) || (r.batch != nil && r.parts > partsBefore)
		if hasAdvanced {
			failures, lastStep = 0, time.Now()
			backoff.Reset()
		}
		if !r.isFirstCopy() && time.Since(lastStep) > lossWindow { // the survey says little about the source by now
			r.approved = nil
		}
		awaitsRoom := client.IsFull(err) && r.Target.BulkHeader() != nil && time.Since(lastStep) < capacity.Patience
		switch {
		case err == nil:
			return nil
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case errors.Is(err, errRepair):
			failures--
			continue
		case !r.mayRetry(err):
			return r.withAdvice(err)
		case r.Once && failures+1 >= maxFailures && !awaitsRoom:
			return fmt.Errorf("the copy isn't up to date after %d attempts: %w", failures+1, r.withAdvice(err))
		}
		// A new mirror knows the time of its start only to the second, so it may suspect a deletion from just before.
		if isTakeOver := r.at.Cluster == "" && failures == 0; !isTakeOver || !errors.Is(err, errKeyChanged) {
			r.report(err)
		}
		backoff.Last = r.longestPause(err)
		poll.Pause(ctx, backoff.Next())
	}
}

// longestPause returns the limit of the backoff after a failure.
func (r *run) longestPause(err error) time.Duration {
	f := client.FailureOf(err)
	switch {
	case client.IsFull(err):
		return maxBackoffIfFull
	case f.NoGateway && !r.Once:
		return maxBackoffIfCut
	}
	return maxBackoff
}

// follow applies the source's batches until something fails. It reads the target before the source: in the other order,
// it could apply a state that is older than what another mirror has stored meanwhile.
func (r *run) follow(ctx context.Context, isStandby bool) error {
	if isStandby {
		if err := r.awaitTurn(ctx); err != nil {
			return err
		}
	}
	if err := r.load(ctx); err != nil {
		return err
	}
	if err := r.measureIfNeeded(ctx); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	var reading sync.WaitGroup
	defer reading.Wait()
	defer cancel()
	defer func() { r.batch.pause() }()
	waiting, start := newQueue(), partEnd{cursor: r.at.Cursor, noSessionKeys: r.at.NoSessionKeys}
	if r.batch != nil { // only the stream has failed
		start = r.batch.partEnd
	}
	r.queue, r.readsSingly = waiting, false
	request := r.beginStream(start)
	reading.Go(func() { waiting.close(r.readSource(ctx, request, waiting)) })

	for isAnnounced := false; ; {
		parts, err := waiting.takeAll()
		if err != nil {
			return err
		}
		r.backlog = parts
		complete, err := r.applyAll(ctx)
		if err != nil {
			return err
		}
		if complete == nil || complete.needsReset() { // then the reset comes next
			continue
		}
		if err := r.verifyBulk(ctx); err != nil {
			return err
		}
		if r.comparison.isSettled && !isAnnounced {
			r.announce()
			isAnnounced = true
		}
		if r.Once && isAnnounced {
			return nil
		}
		if err := r.compareIfDue(ctx); err != nil {
			return err
		}
	}
}

// explainArguments names the arguments of a new mirror that may not do what they seem to. b has begun to list the source.
func (r *run) explainArguments(b *batch) {
	if r.From != r.Folder {
		r.Inform("this copies the source's %[1]s into %[2]s, and not the source's %[2]s: a second folder is the name of "+
			"the copy. To copy two folders, run two mirrors", Name(r.From), Name(r.Folder))
	}
	for _, prefix := range r.Exclude {
		if b.endsBatch && !b.usedExcludes[prefix] {
			r.Inform("-exclude %s leaves out nothing so far, since no key of the source begins with %s. It takes one "+
				"prefix, and no list or pattern", output.Printable(prefix), output.Printable(r.From+prefix))
		}
	}
}

// announce says that the copy has caught up with the stream.
func (r *run) announce() {
	r.reported = ""
	source := output.Printable(r.at.Cluster)
	if r.From != r.Folder {
		source = Name(r.From) + " of " + source
	}
	r.Inform("%s is up to date with %s. Keys: %d", Name(r.Folder), source, r.at.Keys+r.expiringKeys)
	if !r.at.Chain.Read.IsZero() {
		r.Inform("the source is itself a copy: ringkv status shows the lag of the whole chain")
	}
	if names := r.Source.LeftOut(); names != "" {
		r.Hint("the copy doesn't have the keys that the source keeps in Consul: %s", names)
	}
}

// report prints a failure after which the mirror goes on, unless it has just done so.
func (r *run) report(err error) {
	if err.Error() == r.reported {
		return
	}
	r.reported = err.Error()
	switch {
	case errors.Is(err, errOtherMirror) && !r.Once:
		// awaitTurn says so, unless the other writer turns out to be ringkv promote.
	case client.IsFull(err):
		r.Hint("waiting for capacity in the target: %v", err)
	default:
		r.Hint("trying again: %v", err)
	}
}

// mayRetry reports whether a failure may pass. Unlike other commands, a mirror also waits for a gateway that has never
// answered, since it may start during an outage.
func (r *run) mayRetry(err error) bool {
	f, isFailure := errors.AsType[*client.Failure](err)
	_, isOfSource := errors.AsType[sourceError](err)
	switch {
	case errors.Is(err, errNoRoom):
		return !r.Once
	case errors.Is(err, errOtherMirror), errors.Is(err, errKeyChanged), errors.Is(err, errNoClusterID),
		errors.Is(err, errReadAgain), client.IsFull(err):
		return true
	case !isFailure:
		return false
	case client.IsForbidden(err) && isOfSource:
		return r.Source.ReloadToken()
	case client.IsForbidden(err):
		return r.Target.ReloadToken()
	}
	return f.Transient || f.NoGateway || r.isProxysTrouble(f)
}

// isProxysTrouble reports whether a response says that a proxy is overloaded, or lacks a healthy gateway.
func (r *run) isProxysTrouble(f *client.Failure) bool {
	switch {
	case f.Name != "": // a gateway has answered
		return false
	case f.Status == http.StatusNotFound: // before the first step, a wrong address is more likely
		return f.FromProxy && r.at.Cluster != ""
	case f.Status == http.StatusNotImplemented, f.Status == http.StatusHTTPVersionNotSupported:
		return false
	}
	return f.Status == http.StatusRequestTimeout || f.Status == http.StatusTooManyRequests ||
		f.Status >= http.StatusInternalServerError
}

// withAdvice adds the next step to a refusal whose text lacks it.
func (r *run) withAdvice(err error) error {
	_, isOfSource := errors.AsType[sourceError](err)
	switch {
	case errors.Is(err, errOtherMirror):
		return fmt.Errorf("%w. Stop that one, and run this command again", err)
	case client.IsForbidden(err) && isOfSource:
		return fmt.Errorf("%w. Set RINGKV_FROM_TOKEN to a valid token that may read all of %s", err, Name(r.From))
	case client.IsForbidden(err):
		return fmt.Errorf("the target: %w. Set CONSUL_HTTP_TOKEN to a valid token that may write all of %s", err,
			Name(r.Folder))
	}
	return err
}
