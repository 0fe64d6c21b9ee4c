package backupcmd

import (
	"context"
	"net/http"
	"net/url"
	"strings"
	"time"

	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/plan"
	"ringkv/gateway/formats/capacity"
	"ringkv/gateway/formats/changeset"
	"ringkv/hashring"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/usage"
)

// This file warns if import -replace or restore -replace can't be undone. Only a dry run knows which values they
// overwrite. That reads every key, so a large job makes one only if an estimate from /du doesn't fit into history.

const (
	// minUsageTimeout and usageTimePerKey limit the wait for /du, which may have to list a folder far larger than the file.
	minUsageTimeout = 5 * time.Second
	usageTimePerKey = 50 * time.Microsecond
	// estimateMargin allows for the encoding of the present values, and for their uneven spread over the nodes.
	estimateMargin = 2
	// maxAtomicUndo is about how much history a change has whose undo is certain to be atomic: MaxKeys tiny values.
	maxAtomicUndo = changeset.MaxKeys * 256
)

// An importExtent sums up the keys that an import sends.
type importExtent struct {
	keys   int64
	bytes  int64  // the size of the keys on a replica, without the encoding of their values
	prefix string // the longest that all have
}

func (e *importExtent) add(rec record.Record) {
	if e.keys == 0 {
		e.prefix = rec.Key
	}
	for !strings.HasPrefix(rec.Key, e.prefix) {
		e.prefix = e.prefix[:len(e.prefix)-1]
	}
	e.keys++
	e.bytes += capacity.Of(record.Record{Key: rec.Key, Type: rec.Type}).Disk + int64(len(rec.Value))
}

// mayExceedHistory reports whether a dry run has to find out if the overwritten values fit into history.
func (e *importExtent) mayExceedHistory(ctx context.Context, gateway *client.Client) bool {
	if e.keys <= 1 || !countsNeed(ctx, gateway) {
		return false
	}
	if e.keys <= changeset.MaxKeys { // too few for an estimate, and their dry run is quick
		return true
	}
	present, err := e.presentUsage(ctx, gateway)
	if err != nil || present.Keys == 0 {
		return err != nil
	}
	// At worst the import overwrites all present values, and its undo overwrites all new ones. e.bytes stands for the
	// names, ballots and index entries as well.
	perSlot := estimateMargin * (present.Bytes + 3*e.bytes) / hashring.Slots
	need := capacity.HistoryNeed{}
	for slot := range hashring.Slots {
		need[slot] = capacity.HistoryBytes{Replaced: perSlot, Written: perSlot}
	}
	return plan.CheckHistory(ctx, gateway, record.Version{}, need) != ""
}

// countsNeed reports whether the gateway has dry runs that count. It makes one attempt, so that an outage doesn't keep
// the import waiting twice.
func countsNeed(ctx context.Context, gateway *client.Client) bool {
	var answer importCounts
	r := client.Request{Method: http.MethodPost, Path: importDryRun, Query: url.Values{"need": {""}}}
	_, err := gateway.FetchJSON(ctx, r, &answer)
	return err == nil && answer.Need != nil
}

// presentUsage returns the sums of the folder that has all keys of the import.
func (e *importExtent) presentUsage(ctx context.Context, gateway *client.Client) (sum usage.Folder, err error) {
	ctx, cancel := context.WithTimeout(ctx, max(minUsageTimeout, time.Duration(e.keys)*usageTimePerKey))
	defer cancel()
	folder := e.prefix[:strings.LastIndex(e.prefix, "/")+1]
	err = gateway.FetchLines(ctx, client.Request{Path: "/du", Query: url.Values{"prefix": {folder}}},
		client.Decoding(func(f usage.Folder) error {
			sum.Keys, sum.Bytes = sum.Keys+f.Keys, sum.Bytes+f.Bytes
			return nil
		}))
	return sum, err
}

// warnOfNoUndo uses up a new importer for a dry run, in which send gives it the keys. It warns if the import couldn't be
// undone, and reports that. It leaves errors to the real import, which stops at the same line.
func (i *importer) warnOfNoUndo(ctx context.Context, send func()) (hasWarned bool) {
	i.dryRun = true
	i.query.Set("need", "")
	send()
	need := i.history
	var sum capacity.HistoryBytes
	for _, bytes := range need {
		sum = sum.Plus(bytes)
	}
	if sum.Replaced > maxAtomicUndo { // the undo goes key by key, and so must fit too. It reverses old and new
		for slot, bytes := range need {
			need[slot] = bytes.Plus(capacity.HistoryBytes{Replaced: bytes.Written, Written: bytes.Replaced})
		}
	}
	shortfall := plan.CheckHistory(ctx, i.gateway, record.Version{}, need)
	plan.WarnOfNoUndo(i.gateway.Console, shortfall)
	return shortfall != ""
}
