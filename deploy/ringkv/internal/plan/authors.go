package plan

import (
	"context"
	"errors"
	"io"
	"iter"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"ringkv/deploy/ringkv/internal/client"
	"ringkv/hashring/protocol/record"
)

// This file finds out who wrote the values that a plan replaces or deletes. A version's Writer stands for its author, so
// one line of a log names the author of all values with that Writer. Authors are only advice: a plan goes on without
// those that it can't get.

const (
	// maxKeyLogs is the number of writers up to which the log of one key of each is read, in place of the folder's.
	maxKeyLogs = 8
	// maxWriters bounds the memory for the authors of a plan.
	maxWriters = 1 << 16
	// authorsTimeout is how long the search for authors may delay a plan.
	authorsTimeout = 10 * time.Second
)

// writerKeys has one key for each Writer of the values that some steps replace or delete.
type writerKeys map[uint64]string

func (w *writerKeys) add(s *Step) {
	key, version := s.lostValue()
	if *w == nil {
		*w = writerKeys{}
	}
	if _, isKnown := (*w)[version.Writer]; !isKnown && !version.IsZero() && len(*w) < maxWriters {
		(*w)[version.Writer] = key
	}
}

// logsToRead returns the keys, or the one folder, whose logs name all writers.
func (w writerKeys) logsToRead() []string {
	keys := slices.Sorted(maps.Values(w))
	if len(keys) <= maxKeyLogs {
		return keys
	}
	first, last, common := keys[0], keys[len(keys)-1], 0
	for common < min(len(first), len(last)) && first[common] == last[common] {
		common++
	}
	return []string{first[:strings.LastIndex(first[:common], "/")+1]}
}

// lostValue returns the key and the version of the value that a step replaces or deletes. The version is zero if there
// is none. A move loses only what its target holds.
func (s *Step) lostValue() (key string, version record.Version) {
	changes := s.changes()
	if len(changes) == 0 || changes[len(changes)-1].Check {
		return "", version
	}
	return changes[len(changes)-1].Key, changes[len(changes)-1].Version
}

// FindAuthors looks up the authors for the rows of steps that are yet to be given to Add. Prepare does so by itself.
func (p *Plan) FindAuthors(ctx context.Context, steps iter.Seq[*Step]) {
	var writers writerKeys
	for s := range steps {
		writers.add(s)
	}
	p.findAuthors(ctx, writers)
}

var errFoundAll = errors.New("all authors are found")

func (p *Plan) findAuthors(ctx context.Context, writers writerKeys) {
	p.authors = map[uint64]client.Author{}
	if p.RowsOut() == io.Discard {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, authorsTimeout)
	defer cancel()
	var mu sync.Mutex // guards p.authors
	note := func(version record.Version, author client.Author) error {
		mu.Lock()
		defer mu.Unlock()
		if _, isWanted := writers[version.Writer]; isWanted && author.Client != "" {
			p.authors[version.Writer] = author
		}
		if len(p.authors) == len(writers) {
			return errFoundAll
		}
		return nil
	}
	var reads sync.WaitGroup
	for _, name := range writers.logsToRead() {
		reads.Go(func() { _ = p.Gateway.EachAuthor(ctx, name, note) }) // a failure only leaves authors out
	}
	reads.Wait()
}

// authorOf returns who wrote the value that a step replaces or deletes. It is zero if there is none, or nobody knows.
func (p *Plan) authorOf(s *Step) client.Author {
	switch _, version := s.lostValue(); {
	case version.IsZero():
		return client.Author{}
	case s.By.Client != "":
		return s.By
	default:
		return p.authors[version.Writer]
	}
}
