package mirror

import (
	"context"
	"errors"
	"slices"

	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/output"
)

// This file stores a batch whose changes don't fit into memory, such as a first copy. It goes into the target in chunks,
// before its end is known. But the guards have to judge a batch as a whole. So if a chunk might be the start of a disaster,
// the mirror first makes a survey: it reads the batch to its end, and only counts. Then it reads the batch again.
//
//	a chunk that creates and changes keys        is stored at once
//	a chunk by which the copy shrinks            survey ─► guards ─► the batch again, now stored
//	a new mirror's, if the target has keys       the same

const (
	// firstChunkBytes is the memory that the changes of a batch may take. Later chunks are smaller, so that the stream
	// doesn't stand still for long.
	firstChunkBytes = 12 << 20
	chunkBytes      = 2 << 20
	// unsurveyedPercent is how much of the copy a batch may delete without a survey.
	unsurveyedPercent = 1
	// unsurveyedTurnoverPercent takes its place if as many new keys have arrived, which is normal after an outage.
	unsurveyedTurnoverPercent = 10
)

// errReadAgain ends a stream whose batch has to be read again, which is no failure unless it repeats.
var errReadAgain = errors.New("the folder has changed too much while it was compared: stop the clients that write to the copy")

// large is the state of a batch that has outgrown firstChunkBytes.
type large struct {
	hasChunks bool
	hasPages  bool    // the progress counts the keys of a scan
	survey    *effect // nil unless the chunks are only counted
	hasRoom   bool    // checkRoom has passed the batch
	// full is the error of a chunk that the target had no room for. From there on, only deletions are stored.
	full error
}

// An approval says that the guards have passed a survey.
type approval struct {
	cluster string
	mayLose int // how many more old keys the copy may lose without another survey
}

// relieve stores the changes of an unfinished batch, or counts them, once they take too much memory.
func (r *run) relieve(ctx context.Context, b *batch) error {
	limit := max(firstChunkBytes, r.cluster.MaxBytes+maxStepKeys*changeBytes) // no transaction is split that fits a step
	if b.hasChunks {
		limit = chunkBytes
	}
	if b.bytes <= limit {
		return nil
	}
	b.target.invalidate(b.highestKey)
	changes := b.take(r.wasFull)
	b.hasChunks = true
	if b.survey != nil {
		return r.addEffect(b.survey, changes)
	}
	chunk := new(effect)
	if err := r.addEffect(chunk, changes); err != nil {
		chunk.close()
		return err
	}
	if r.needsSurvey(b, chunk) {
		b.survey = chunk
		return nil
	}
	defer chunk.close()
	if err := r.checkChunk(ctx, b, chunk); err != nil {
		return err
	}
	return r.storeChunk(ctx, b, changes)
}

// needsSurvey reports whether a chunk must not be stored before the guards have seen the whole batch.
func (r *run) needsSurvey(b *batch, chunk *effect) bool {
	r.advanceWindow(b)
	switch {
	case r.approved != nil:
		return r.Replace == nil && r.MaxDelete < 100 && chunk.old.lost > r.approved.mayLose && r.losesNotably(chunk)
	case r.isFirstCopy() && r.size.isUnavailable:
		return true
	case r.at.Cluster == "":
		return r.Replace != nil || r.at.Keys+r.expiringKeys > 0 || chunk.lossCount > 0
	case r.MaxDelete >= 100: // no loss could stop the mirror
		return false
	case b.listing.looksWiped() && b.listing.hasLastingKey():
		return true // then keys with a TTL and young ones count, too
	}
	return r.at.DeletionRefused || (r.Replace == nil && chunk.old.lost > 0 && r.losesNotably(chunk))
}

func (r *run) losesNotably(chunk *effect) bool {
	most := r.recent.mostKeys(r.at.Keys, 0)
	shrinks := 100*(most-r.at.Keys-chunk.keys) > min(unsurveyedPercent, r.MaxDelete)*most
	turnsOver := 100*(r.recent.lost+chunk.old.lost) > unsurveyedTurnoverPercent*max(most, r.at.Keys) // a first copy grows
	return shrinks || turnsOver
}

// checkChunk is checkBatch for a chunk that needs no survey.
func (r *run) checkChunk(ctx context.Context, b *batch, chunk *effect) error {
	if r.approved != nil {
		r.approved.mayLose -= chunk.old.lost
		return r.confirmFurtherLosses(ctx, chunk)
	}
	if r.at.Cluster == "" {
		if err := r.checkSource(ctx, b); err != nil {
			return err
		}
	}
	if r.isFirstCopy() && !b.hasRoom {
		if err := r.checkEstimatedRoom(ctx, chunk); err != nil {
			return err
		}
		b.hasRoom = true
	}
	return r.confirmFurtherLosses(ctx, chunk)
}

// storeChunk stores some changes of an unfinished batch. If the target is full, the deletions of later chunks may be what
// makes room, so the batch goes on with those.
func (r *run) storeChunk(ctx context.Context, b *batch, changes []*change) error {
	if b.full != nil {
		changes = slices.DeleteFunc(changes, func(c *change) bool { return !c.isDeletion() })
	}
	if len(changes) == 0 {
		return nil
	}
	err := r.whileReadingAhead(ctx, b, changes, func() error { return r.storeAll(ctx, b, changes, true) })
	mayHaveDeletions := !r.isFirstCopy() || r.Replace != nil
	if client.IsFull(err) && b.full == nil && r.wasFull && mayHaveDeletions {
		b.full = err
		return nil
	}
	return err
}

// restartSurvey forgets what a survey has counted, since the source is about to list all keys again.
func (b *batch) restartSurvey() {
	if b.survey != nil {
		b.survey.close()
		b.survey = new(effect)
		b.take(false)
	}
}

// endSurvey passes a batch that has only been counted to the guards.
func (r *run) endSurvey(ctx context.Context, b *batch, changes []*change) error {
	if err := r.addEffect(b.survey, changes); err != nil {
		return err
	}
	if err := r.checkBatch(ctx, b, b.survey); err != nil {
		return err
	}
	r.approved = &approval{cluster: b.cluster, mayLose: b.survey.old.lost + r.at.Keys*unsurveyedPercent/100}
	r.size.keys = b.listing.sourceKeys
	return errReadAgain
}

// showProgress counts the keys of a batch that has several parts.
func (r *run) showProgress(ctx context.Context, b *batch, p *part) {
	if p.page != nil && !b.hasPages { // the keys that change meanwhile may come before the first page
		b.progress.Finish()
		b.progress, b.hasPages = nil, true
	}
	if b.progress == nil && !p.endsBatch && len(p.changes) > 0 {
		phase, done := output.Phase{Name: "catching up with " + Name(r.From)}, 0
		switch {
		case p.page == nil:
		case r.isFirstCopy() && (r.at.Cluster != "" || r.approved != nil || (r.Replace == nil && r.at.Keys == 0)):
			phase = output.Phase{Name: "copying " + Name(r.From), Total: r.size.keys}
			if p.page.after != "" {
				done = r.at.Keys + len(b.changes)
			}
		default:
			phase = output.Phase{Name: "comparing " + Name(r.From)}
		}
		b.progress = output.Begin(ctx, phase)
		b.progress.Set(done, phase.Total)
	}
	b.progress.Add(len(p.changes))
	if p.page != nil && p.page.upTo == "" { // further keys are changes, and don't count towards the total
		b.progress.Finish()
		b.progress, b.hasPages = nil, false
	}
}
