package main

import (
	"context"
	"errors"
	"fmt"
	"net/url"

	"ringkv/deploy/ringkv/internal/output"
)

// This file selects the keys of undo -by.

// listByAuthor calls add with each key that the author has changed since u.to. It reads every change, since the first and
// the last don't show who has written in between.
func (u *undoRun) listByAuthor(ctx context.Context, add func(change) error) error {
	var hasOwn bool   // the author has changed the present key
	var foreign event // the last change of that key by anybody else
	var unavailable output.SomeKeys
	err := sumUp(u.to, func(do func(event) error) error {
		return u.events(ctx, u.to, forUndo, url.Values{}, func(e event) error {
			if err := do(e); err != nil || !e.Version.After(u.to) { // do ends the previous key
				return err
			}
			if e.ByUnavailable {
				unavailable.Add(1, e.Key)
			}
			if u.by.selects(e) {
				hasOwn = true
			} else if e.Change != "expire" {
				foreign = event{Key: e.Key, Version: e.Version, By: e.By}
			}
			return nil
		})
	}, func(ch change) error {
		isSelected := hasOwn
		ch.Foreign = foreign
		hasOwn, foreign = false, event{}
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
	u.by.remark()
	if !u.by.hasMatched {
		return errors.New("that author has changed no key there since that time: see the column BY of ringkv log" +
			u.leadingSlashAdvice() + u.folderAdvice())
	}
	return nil
}

// explainForeign says why a key stays that somebody else has changed, too.
func explainForeign(e event) string {
	if e.By.Client == "" {
		return "also changed by an unknown author " + shortTime(e.Version.Time())
	}
	return fmt.Sprintf("also changed by %s %s", e.By, shortTime(e.Version.Time()))
}
