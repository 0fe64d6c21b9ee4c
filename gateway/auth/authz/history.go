package authz

import (
	"context"
	"iter"
	"maps"
	"slices"

	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
)

// Lines yields the pages of a history query, and ends after the last one or an error.
type Lines = iter.Seq2[[]asof.Line, error]

// A History answers clients' history queries. Its methods set the Key or the Prefix of the query.
type History struct {
	pages func(context.Context, asof.Query) Lines
}

// NewHistory returns the History in front of a function such as history.Pages.
func NewHistory(pages func(context.Context, asof.Query) Lines) History { return History{pages} }

// A Narrow returns the lines of a page that count for a query. A nil Narrow keeps all.
type Narrow func([]asof.Line) []asof.Line

func (n Narrow) apply(lines []asof.Line) []asof.Line {
	if n == nil {
		return lines
	}
	return n(lines)
}

// OfKey returns the history of one key. Its values are withheld unless the Key is writable, or of ForOldValues.
func (h History) OfKey(ctx context.Context, k Key, q asof.Query, narrow Narrow) Lines {
	if err := k.checkRead(); err != nil {
		return func(yield func([]asof.Line, error) bool) { yield(nil, err) }
	}
	q.Key, q.Prefix = k.name, ""
	return eachPage(h.pages(ctx, q), func(lines []asof.Line) ([]asof.Line, error) {
		lines = narrow.apply(lines)
		if q.Values && !k.writable && !k.hasOldValues {
			for i := range lines {
				withhold(&lines[i])
			}
		}
		return lines, nil
	})
}

// OfKeys returns the history of several writable keys, without those that a list would hide.
func (h History) OfKeys(ctx context.Context, keys Set, q asof.Query) Lines {
	q.Key, q.Prefix = "", ""
	q.SetKeys(slices.DeleteFunc(slices.Sorted(maps.Keys(keys)), record.Reserved))
	return eachPage(h.pages(ctx, q), func(lines []asof.Line) ([]asof.Line, error) {
		return lines, keys.check(keysOf(lines), Key.checkWritable)
	})
}

// Whole returns the history of all keys with a prefix. It fails at a page in which narrow leaves a denied key, and
// withholds the values of the keys whose old values the client doesn't get.
func (h History) Whole(ctx context.Context, p Prefix, q asof.Query, narrow Narrow) Lines {
	q.Key, q.Prefix = "", p.name
	return eachPage(h.pages(ctx, q), func(lines []asof.Line) ([]asof.Line, error) {
		lines = narrow.apply(p.client.withoutPrivate(lines))
		if err := p.check(ctx, keysOf(lines)); err != nil || !q.Values {
			return lines, err
		}
		return lines, p.client.withholdOldValues(ctx, lines)
	})
}

// Readable returns the history of those keys with a prefix that the client may read, without values.
func (h History) Readable(ctx context.Context, p Prefix, q asof.Query) Lines {
	q.Key, q.Prefix, q.Values = "", p.name, false
	return eachPage(h.pages(ctx, q), func(lines []asof.Line) ([]asof.Line, error) {
		readable, err := p.client.Readable(ctx, keysOf(lines))
		return slices.DeleteFunc(lines, func(l asof.Line) bool { return readable[l.Key].Denied() }), err
	})
}

// eachPage passes each page through authorize.
func eachPage(pages Lines, authorize func([]asof.Line) ([]asof.Line, error)) Lines {
	return func(yield func([]asof.Line, error) bool) {
		for lines, err := range pages {
			if err == nil {
				lines, err = authorize(lines)
			}
			if err != nil {
				yield(nil, err)
				return
			} else if !yield(lines, nil) {
				return
			}
		}
	}
}

// withoutPrivate removes the lines of the keys that no token opens.
func (c Client) withoutPrivate(lines []asof.Line) []asof.Line {
	return slices.DeleteFunc(lines, func(l asof.Line) bool { return c.isPrivate(l.Key) })
}

// keysOf returns the keys of sorted lines, each once.
func keysOf(lines []asof.Line) (names []string) {
	for _, l := range lines {
		names = append(names, l.Key)
	}
	return slices.Compact(names)
}

// ListedLines applies IsListed to a page of history, and moves its cursor behind a run of other keys.
func ListedLines(prefix string, lines []asof.Line, next *asof.Place) ([]asof.Line, *asof.Place) {
	if next != nil {
		next = &asof.Place{Key: record.SkipHidden(prefix, next.Key), Version: next.Version}
	}
	return slices.DeleteFunc(lines, func(l asof.Line) bool { return record.Hidden(prefix, l.Key) }), next
}

// dryRunLines is the size of the pages by which Past authorizes a whole prefix.
const dryRunLines = 4000

// Past answers a client's query of one node's history, by calls of read. The answer is complete or an error, since a
// gateway would take a filtered one for all that the node has.
//
// An unrestricted client gets the decisions of transactions, too: without mutual TLS, gateways and nodes are such clients.
func (c Client) Past(ctx context.Context, q asof.Query, read func(asof.Query) (*asof.Answer, error)) (
	*asof.Answer, error,
) {
	if c.Unrestricted() {
		return read(q)
	}
	if q.Values {
		c = c.ForOldValues()
	}
	if q.Key != "" {
		if err := c.May(ctx, Read, q.Key); err != nil {
			return nil, err
		}
		return read(q)
	}
	q.SetKeys(nil)  // or the status would tell whether a denied key exists
	q.PageBytes = 0 // large pages are for backfills
	p, err := c.Prefix(ctx, Read, q.Prefix)
	if err != nil {
		return nil, err
	}
	// As in Reader.Whole, the result must not depend on where the client's cursor lies among denied keys.
	dry, more := q, q.After != asof.Place{}
	for dry.After, dry.Values, dry.Most = (asof.Place{}), false, dryRunLines; more; {
		answer, err := p.readPast(ctx, dry, read)
		if err != nil {
			return nil, err
		} else if more = answer.Next != nil; more {
			dry.After = *answer.Next
		}
	}
	return p.readPast(ctx, q, read)
}

// readPast reads and authorizes one page, with its cursor. It steps over the keys that no token opens, which every
// prefix of their names would otherwise fail on.
func (p Prefix) readPast(ctx context.Context, q asof.Query, read func(asof.Query) (*asof.Answer, error)) (
	*asof.Answer, error,
) {
	answer, err := read(q)
	if err != nil {
		return nil, err
	}
	lines := answer.Lines
	for answer.Next != nil && p.client.isPrivate(answer.Next.Key) {
		q.After = placeBehind(answer.Next.Key)
		if answer, err = read(q); err != nil {
			return nil, err
		}
		lines = append(lines, answer.Lines...)
	}
	answer.Lines = p.client.withoutPrivate(lines)
	names := keysOf(answer.Lines)
	if answer.Next != nil {
		names = slices.Compact(append(names, answer.Next.Key))
	}
	if err := p.check(ctx, names); err != nil {
		return nil, err
	}
	return answer, nil
}

// placeBehind returns the place behind all versions of one of ringkv's own keys, and behind the rest of its hidden folder.
func placeBehind(key string) asof.Place {
	return asof.Place{Key: record.SkipHidden("", key), Version: asof.Never}
}
