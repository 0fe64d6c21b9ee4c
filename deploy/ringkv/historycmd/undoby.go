package historycmd

import (
	"context"
	"errors"
	"fmt"
	"net/url"

	"ringkv/deploy/ringkv/internal/keyspace"
	"ringkv/deploy/ringkv/internal/output"
)

// This file selects the keys of undo -by.

// listByAuthor calls add with each key that the author has changed since u.to. It reads every change, since the first and
// the last don't show who has written in between.
func (u *undoRun) listByAuthor(ctx context.Context, add func(keyspace.Change) error) error {
	var hasOwn bool            // the author has changed the present key
	var foreign keyspace.Event // the last change of that key by anybody else
	var unavailable output.SomeKeys
	err := sumUp(u.to, func(do func(keyspace.Event) error) error {
		return eachEvent(ctx, u.Call, u.to, forUndo, url.Values{}, func(e keyspace.Event) error {
			if err := do(e); err != nil || !e.Version.After(u.to) { // do ends the previous key
				return err
			}
			if e.ByUnavailable {
				unavailable.Add(1, e.Key)
			}
			if u.by.selects(e) {
				hasOwn = true
			} else if e.Change != "expire" {
				foreign = keyspace.Event{Key: e.Key, Version: e.Version, By: e.By}
			}
			return nil
		})
	}, func(ch keyspace.Change) error {
		isSelected := hasOwn
		ch.Foreign = foreign
		hasOwn, foreign = false, keyspace.Event{}
		if !isSelected {
			return nil
		}
		return add(ch)
	})
	if err != nil {
		return err
	} else if unavailable.N > 0 {
		return errAuthorsUnavailable(unavailable)
	}
	u.by.remark(u.Console)
	if !u.by.hasMatched {
		return errors.New("that author has changed no key there since that time: see the column BY of ringkv log" +
			u.LeadingSlashAdvice() + u.FolderAdvice())
	}
	return nil
}

// explainForeign says why a key stays that somebody else has changed, too.
func explainForeign(e keyspace.Event) string {
	if e.By.Client == "" {
		return "also changed by an unknown author " + output.ShortTime(e.Version.Time())
	}
	return fmt.Sprintf("also changed by %s %s", e.By, output.ShortTime(e.Version.Time()))
}
