package client

import (
	"encoding/json"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"time"
)

// savedKeys is the content of Follow's file. Later releases must read it, so the names of its fields, and of those of Entry,
// are a stored format.
type savedKeys struct {
	Folder string
	Keys   map[string]Entry
}

// readSaved returns the keys in a file, unless it is missing, corrupt, or that of another folder.
func readSaved(file, folder string) (keys map[string]Entry, ok bool) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, false
	}
	var saved savedKeys
	if err := json.Unmarshal(text, &saved); err != nil {
		return nil, false
	}
	return saved.Keys, saved.Folder == folder && saved.Keys != nil
}

// writeSaved replaces a file with one that only its owner can read. A crash leaves the old keys or the new ones.
func writeSaved(file, folder string, keys map[string]Entry) error {
	dir := filepath.Dir(file)
	draft, err := os.CreateTemp(dir, filepath.Base(file)+".*.tmp") // with the mode 0600
	if err != nil {
		return err
	}
	defer func() { _ = os.Remove(draft.Name()) }() // it is gone after the rename
	err = json.NewEncoder(draft).Encode(savedKeys{folder, withEncodableTimes(keys)})
	if err := errors.Join(err, draft.Sync(), draft.Close()); err != nil {
		return err
	}
	if err := os.Rename(draft.Name(), file); err != nil {
		return err
	}
	if d, err := os.Open(dir); err == nil {
		_ = errors.Join(d.Sync(), d.Close()) // some systems can't sync a directory
	}
	return nil
}

// withEncodableTimes returns a copy of keys without years after 9999, which encoding/json rejects. A key has such an
// expiry time if its writer has taken milliseconds for seconds.
func withEncodableTimes(keys map[string]Entry) map[string]Entry {
	latest := time.Date(9999, time.January, 1, 0, 0, 0, 0, time.UTC)
	keys = maps.Clone(keys)
	for name, e := range keys {
		if e.Expires.Unix() > latest.Unix() {
			e.Expires = latest
			keys[name] = e
		}
	}
	return keys
}
