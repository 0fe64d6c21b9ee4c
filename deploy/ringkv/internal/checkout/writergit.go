package checkout

import (
	"context"
	"fmt"
	"os"
	"path"
	"path/filepath"
)

// This file looks after the keys whose files a commit would leave out. A clone never has those files, so apply -delete
// would delete the keys.

// KeepEmptyFolders creates a .gitkeep in each empty directory of a key, since Git tracks only files. Call it after the
// last Write.
func (w *Writer) KeepEmptyFolders() error {
	for _, name := range w.markers {
		entries, err := os.ReadDir(w.dir + "/" + name)
		if err != nil {
			return fmt.Errorf("list the directory %q: %w", name, cause(err))
		}
		if name == "" || len(entries) > 0 {
			continue
		}
		if err := w.createFile(name+".gitkeep", nil); err != nil {
			return err
		}
	}
	return nil
}

// Ignored returns the written files that match a pattern of Git, unless they are known to be tracked. It returns none if
// the same holds for the directory itself, which then isn't meant for a commit.
func (w *Writer) Ignored(ctx context.Context) ([]string, error) {
	if w.root == nil {
		return nil, nil
	}
	dir, err := resolve(w.dir)
	if err != nil {
		return nil, err
	}
	rules := rulesIn(ctx, dir)
	if rules.tree == nil || (rules.isIgnored && !rules.isTracked(dir)) {
		return nil, nil
	}
	return rules.findIgnored(ctx, dir, ".")
}

func (r ignoreRules) isTracked(file string) bool { return r.tree.tracked()[r.tree.nameOf(file)] }

// findIgnored is Writer.Ignored for dir, whose rules are r, and whose name in the result is as.
func (r ignoreRules) findIgnored(ctx context.Context, dir, as string) (names []string, _ error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, fmt.Errorf("list the directory %q: %w", as, cause(err))
	}
	for _, entry := range entries {
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		file, name := filepath.Join(dir, entry.Name()), path.Join(as, entry.Name())
		if entry.IsDir() {
			more, err := r.enter(ctx, file).findIgnored(ctx, file, name)
			if err != nil {
				return nil, err
			}
			names = append(names, more...)
		} else if r.matches(file, false) && !r.isTracked(file) {
			names = append(names, name)
		}
	}
	return names, nil
}
