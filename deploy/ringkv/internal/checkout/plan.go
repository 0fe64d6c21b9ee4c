package checkout

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/formats/changeset"
	"ringkv/hashring/protocol/record"
)

// A Step is a key that is to be changed.
type Step struct {
	changeset.Change
	Now  record.Record // what the key holds; zero if it has no value
	file file
}

// A difference is what Compare has found so far.
type difference struct {
	// Spared counts the keys without a file that would be deleted if Compare were told to.
	Spared int
	// Locked has the steps for the keys of Scope.IsLocked, without any values. They count against no limit.
	Locked []Step
	// Remarks has the warnings about a plan that is possible, but may not be meant. Plan adds them.
	Remarks []string

	steps     []Step // up to the limits of one step, unless the scope has KeyByKey
	count     int    // number of steps in the whole plan
	deletions int    // steps of the whole plan that delete a key
	matches   int    // keys that have a file
	newBytes  int64  // total size of the keys and files that the steps write
	oldBytes  int64  // total size of the values that the steps replace
}

// CheckSizes refuses a file that no key can hold, so that nobody waits for the comparison first.
func (c *Checkout) CheckSizes(maxBytes int64) error {
	var largest file
	for _, f := range c.files {
		if f.size > largest.size {
			largest = f
		}
	}
	if largest.size > maxBytes {
		return fmt.Errorf("the file %q has %d bytes, and an atomic change may write %d (the gateway's -max-value)",
			largest.path, largest.size, maxBytes)
	}
	return nil
}

// A Scope says what a plan may do, besides changing the keys that have a file and no lock in one step.
type Scope struct {
	Delete   bool // delete the keys without a file
	AsIs     bool // trust a directory that shows signs of not being what is meant
	KeyByKey bool // exceed the limits of one step
	Trim     bool // pass each file through TrimLine
	// IsLocked selects the keys that the caller is going to leave alone. It may be nil.
	IsLocked func(now record.Record) bool
}

// ErrTooLarge ends the error for a plan that doesn't fit into one step.
var ErrTooLarge = errors.New("add -key-by-key if clients may see each state in between")

// TooLarge returns the error for a plan of some changes that an obstacle keeps from being one step. If most of them are
// deletions, a mistake is more likely than a need for -key-by-key.
func TooLarge(obstacle error, changes, deletions int) error {
	if 2*deletions > changes {
		return fmt.Errorf("%w. The plan deletes %s, so first check it with -dry-run. If that is meant, %w", obstacle,
			output.Count(deletions, "key"), ErrTooLarge)
	}
	return fmt.Errorf("%w: %w", obstacle, ErrTooLarge)
}

// maxReplacedKeys is how many keys a folder may have that is replaced as a whole, as when its only key is renamed.
const maxReplacedKeys = 4

// CheckOverlap returns an error if the directory seems to be another folder's. Call it once Compare has had all keys.
// A few names, such as README.md, may match at any level. Whoever removes many files on purpose leaves files that have keys.
func (c *Checkout) CheckOverlap(in Scope) error {
	keys, newFiles := c.matches+c.deletions, len(c.files)
	keepsLittle := 10*c.matches < keys
	replacesMost := c.matches < c.deletions && c.matches <= newFiles
	if in.AsIs || c.deletions <= maxReplacedKeys || (!keepsLittle && !replacesMost) {
		return nil
	}
	return fmt.Errorf("%d of %d keys in %q have no file in %q, and would be deleted: is it the right directory, at the "+
		"right level? %s", c.deletions, keys, c.folder, c.dir, asIsAdvice)
}

// NeedsFile reports whether Scope.Delete deletes a key that has no file.
func (c *Checkout) NeedsFile(key string) bool {
	name, inFolder := strings.CutPrefix(key, c.folder)
	return inFolder && !isDotted(name) && !c.dirs[key]
}

// Has reports whether a key has a file. Call it before Compare.
func (c *Checkout) Has(key string) bool {
	_, has := c.files[key]
	return has
}

// Compare notes how a key of the folder differs from its file. Call it once for each key. A key with a TTL
// always differs, since files don't expire. With in.Delete, a key without a file is to be deleted,
// unless it has the name of a dot file, or ends in a slash and has a directory.
func (c *Checkout) Compare(now record.Record, in Scope) error {
	f, hasFile := c.files[now.Key]
	delete(c.files, now.Key)
	if hasFile {
		c.matches++
	}
	name, inFolder := strings.CutPrefix(now.Key, c.folder)
	if !hasFile && inFolder && !isDotted(name) {
		if err := c.checkIgnoredKey(name); err != nil {
			return err
		}
	}
	c.lookalikes.add(now.Key, !hasFile && in.Delete)
	switch {
	case hasFile && f.mayHaveValueOf(len(now.Value), in) && now.Expires == 0:
		if value, err := c.valueOf(f, in); err != nil || bytes.Equal(value, now.Value) {
			return err
		}
	case hasFile:
	case !c.NeedsFile(now.Key):
		return nil
	case !in.AsIs && c.whyLeftOut(now.Key) != "":
		if in.Delete {
			return fmt.Errorf("the key %q would be deleted, but %s. %s", now.Key, c.whyLeftOut(now.Key), asIsAdvice)
		}
		return nil
	case !in.Delete:
		c.Spared++
		return nil
	}
	s := Step{Key: now.Key, Version: now.Known(), Delete: !hasFile, Now: now, file: f}
	if in.IsLocked != nil && in.IsLocked(now) {
		s.Now.Value = nil
		c.Locked = append(c.Locked, s)
		return nil
	}
	if s.Delete {
		if err := c.checkDeletion(name); err != nil {
			return err
		}
	}
	c.note(s, in)
	return nil
}

func (d *difference) note(s Step, in Scope) {
	d.count++
	if s.Delete {
		d.deletions++
	}
	d.newBytes += int64(len(s.Key)) + s.file.size
	d.oldBytes += int64(len(s.Now.Value))
	if in.KeyByKey || (d.count <= changeset.MaxKeys && d.oldBytes <= record.MaxReplacedBytes) {
		d.steps = append(d.steps, s)
	}
}

// Plan returns the steps that make the folder equal to the files, sorted by key, once Compare has had all
// keys. If they have to be one step and are too large for that, it fails without reading their files.
func (c *Checkout) Plan(maxBytes int64, in Scope) (_ []Step, err error) {
	if remark := c.leftOutRemark(); remark != "" && !in.AsIs {
		c.Remarks = append(c.Remarks, remark)
	}
	if remark := c.ignoredRemark(); remark != "" {
		c.Remarks = append(c.Remarks, remark)
	}
	for _, key := range slices.Sorted(maps.Keys(c.files)) {
		if err := c.checkNewKey(key, in); err != nil {
			return nil, err
		}
		c.note(Step{Key: key, file: c.files[key]}, in)
	}
	clear(c.files)
	if err := CheckFits(c.count, c.oldBytes, c.newBytes, maxBytes); err != nil && !in.KeyByKey {
		return nil, TooLarge(err, c.count, c.deletions)
	}
	slices.SortFunc(c.steps, func(a, b Step) int { return strings.Compare(a.Key, b.Key) })
	for i := range c.steps {
		c.Progress.Set(i, len(c.steps))
		if s := &c.steps[i]; !s.Delete {
			if s.Value, err = c.valueOf(s.file, in); err == nil && !in.AsIs {
				err = c.checkContent(*s)
			}
			if err != nil {
				return nil, err
			}
		}
	}
	return c.steps, nil
}

// CheckFits is CheckReplaced for a step whose new keys and values have newBytes, of which the gateway takes maxBytes.
func CheckFits(keys int, oldBytes, newBytes, maxBytes int64) error {
	if err := CheckReplaced(keys, oldBytes); err != nil || newBytes <= maxBytes {
		return err
	}
	return fmt.Errorf("the new keys and values have %d bytes, and an atomic change may write %d (the gateway's "+
		"-max-value)",
		newBytes, maxBytes)
}

// CheckReplaced returns an error if one step can't change so many keys, whose present values have so many
// bytes.
func CheckReplaced(keys int, bytes int64) error {
	switch {
	case keys > changeset.MaxKeys:
		return fmt.Errorf("%d keys differ, and an atomic change takes at most %d", keys, changeset.MaxKeys)
	case bytes > record.MaxReplacedBytes:
		return fmt.Errorf("the present values have %d bytes, and an atomic change may replace %d", bytes,
			record.MaxReplacedBytes)
	}
	return nil
}
