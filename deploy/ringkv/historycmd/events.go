package historycmd

import (
	"context"
	"net/http"
	"net/url"
	"time"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/keyspace"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/hashring/protocol/record"
)

// openLog requests the events of a key, or of all keys in a folder. If since is zero, it requests the
// whole retained history.
func openLog(ctx context.Context, c cli.Call, since record.Version, query url.Values) (
	*http.Response, error,
) {
	if !since.IsZero() {
		query.Set("since", since.String())
	}
	resp, err := c.Gateway.FetchWithRetry(ctx, client.Request{Path: "/log/", Key: c.Arg(), Query: query})
	return resp, keyspace.ExplainTooOld(ctx, c, err)
}

// hintLateStart says where the last log begins, if earlier changes may be missing from it. since is the requested time.
func hintLateStart(c cli.Call, since record.Version) {
	if start, isPartial := c.Gateway.LogStart(); isPartial {
		c.Hint("this log has only the changes since %s. %s", cli.TimeWithZone(record.At(start)), keyspace.PartialAdvice)
	} else if !since.IsZero() && !c.TimeIsDefault && start.After(since.Moment()) {
		// The cluster may have replaced one that was lost.
		c.Inform("this cluster's history begins at its first start, at %s. It counts as empty before that",
			cli.TimeWithZone(record.At(start)))
	}
}

// orFounding is the parameter with which a log may reach back before the cluster's founding.
const orFounding = "or-founding"

// A logMode says what a command needs of a log.
type logMode int

const (
	asItComes  logMode = iota
	asSnapshot         // the log has all of a transaction or none
	forUndo            // as a snapshot, and not from before the cluster's founding, when there were no keys
)

// eachEvent calls do with each event. Those of a key come together, the oldest first. That one may be
// from before since: then it says what the key was at since. Keys that haven't changed after
// since are left out.
// query has further parameters of /log/.
func eachEvent(ctx context.Context, c cli.Call, since record.Version, mode logMode, query url.Values,
	do func(keyspace.Event) error) error {
	query.Set("values", "1000")
	if mode != asItComes {
		// A comparison needs each value, and one that the log omits costs a query. With still larger values, a page would
		// have too few lines for the gateway to recognize a busy key.
		query.Set("values", "8000")
	}
	if mode != asItComes && c.FolderAdvice() == "" {
		query.Set("snapshot", "")
	}
	if !since.IsZero() {
		query.Set("changed", "")
	}
	if mode != forUndo {
		query.Set(orFounding, "")
	}
	progress := output.Begin(ctx, output.Phase{Name: "reading the history"})
	defer progress.Finish()
	resp, err := openLog(ctx, c, since, query)
	if err != nil {
		return err
	}
	hintLateStart(c, since)
	if mode != asItComes {
		warnOfClock(c.Console, resp)
	}
	begin, err := time.Parse(time.RFC3339, resp.Header.Get("Ringkv-Since"))
	if since.IsZero() && err == nil {
		since = record.At(begin)
	}
	var withheld output.SomeKeys
	defer func() {
		if withheld.N > 0 && mode != forUndo { // an undo fails if it needs such a value
			c.Hint("the values of %s aren't shown: %s", withheld, keyspace.WithheldAdvice)
		}
	}()
	previous, lastWithheld := "", ""
	return client.EachLine(resp, client.Decoding(func(e keyspace.Event) error {
		if e.Key != previous {
			progress.Add(1)
		}
		if e.Withheld && e.Key != lastWithheld {
			withheld.Add(1, e.Key)
			lastWithheld = e.Key
		}
		previous = e.Key
		e.At = record.Later(e.Version, since)
		e.Expired = keyspace.HasExpired(e.Expires, resp)
		return do(e)
	}))
}

// eachChange calls add with each key that has changed since then.
func eachChange(ctx context.Context, c cli.Call, since record.Version, mode logMode, add func(keyspace.Change) error) error {
	return sumUp(since, func(do func(keyspace.Event) error) error {
		return eachEvent(ctx, c, since, mode, url.Values{"first-and-last": {""}}, do)
	}, add)
}

// sumUp calls add with each key that has an event after since.
func sumUp(since record.Version, eachEvent func(do func(keyspace.Event) error) error, add func(keyspace.Change) error) error {
	var ch keyspace.Change
	end := func() error {
		if ch.First.Key == "" {
			return nil
		}
		return add(ch)
	}
	if err := eachEvent(func(e keyspace.Event) (err error) {
		if e.Key != ch.Is.Key {
			err, ch = end(), keyspace.Change{Was: keyspace.Event{Key: e.Key}}
		}
		if !e.Version.After(since) {
			ch.Was = e
		} else if ch.First.Key == "" {
			ch.First = e
		}
		ch.Is = e
		return err
	}); err != nil {
		return err
	}
	return end()
}

// warnOfClock warns if a response shows that times such as 10m, which count from this machine's clock, mean another
// moment to the gateway.
func warnOfClock(console *output.Console, resp *http.Response) {
	there, err := http.ParseTime(resp.Header.Get("Date"))
	if off, direction := time.Since(there).Round(time.Second), "ahead of"; err == nil && off.Abs() > cli.MaxClockDifference {
		if off < 0 {
			direction = "behind"
		}
		console.Hint("this machine's clock is %s %s the gateway's, and times such as 10m count from it. To be sure, take the "+
			"time from ringkv log", off.Abs(), direction)
	}
}

// exactTime formats the time of a version precisely enough that ParseTime leads back to that
// version. All timestamps have the same length.
func exactTime(v record.Version) string {
	return v.Moment().Local().Format("2006-01-02T15:04:05.0000000Z07:00")
}
