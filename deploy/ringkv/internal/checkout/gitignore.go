package checkout

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"

	"golang.org/x/text/unicode/norm"

	"ringkv/gateway/formats/valuetext"
	"ringkv/hashring/base/humantext"
)

// This file leaves out the files that Git ignores, such as an editor's copies and local passwords. If such a file has a
// key, somebody has published it before, perhaps on purpose. To skip it would then leave a stale value, or delete the key,
// so apply fails.

// A workTree is a checkout of Git, or a copy of one.
type workTree struct {
	top         string
	isCopy      bool // top has a .gitignore, but no .git
	ignoresCase bool
	// tracked returns the paths of the index and their parents, as canonical returns them, or nil if that is unknown.
	tracked func() map[string]bool
}

// ignoreRules are the patterns that apply in a directory. The zero value ignores nothing.
type ignoreRules struct {
	tree     *workTree
	patterns []ignorePattern // the last one that matches decides
	// isIgnored says that the directory is ignored, and with it all that isn't tracked.
	isIgnored bool
}

// An ignorePattern is a line of the .gitignore in dir, which is empty or ends in a slash.
type ignorePattern struct {
	gitPattern
	dir string
}

// coreSetting matches a line of a configuration file, or of git config --list.
var coreSetting = regexp.MustCompile(`(?im)^\s*(?:core\.)?(excludesFile|ignoreCase)\s*=\s*(?:"(.*)"|([^#;\r\n]*[^#;\s]))`)

// rulesOfWorkTree returns the user's and the repository's own patterns, which no .gitignore has.
func rulesOfWorkTree(ctx context.Context, top string) ignoreRules {
	gitDir := gitDirOf(top)
	// Only Git knows which files its configuration includes. This command runs no hook, whoever owns the checkout.
	config, err := exec.CommandContext(ctx, "git", "--git-dir", gitDir, "config", "--list").Output()
	if common := strings.TrimSpace(string(readRegular(gitDir + "/commondir"))); common != "" { // a linked work tree
		gitDir = relativeTo(gitDir, common)
	}
	home, _ := os.UserHomeDir() // without one, there are no such files
	userDir := filepath.Join(cmp.Or(os.Getenv("XDG_CONFIG_HOME"), home+"/.config"), "git")
	if err != nil { // Git is often missing in a job's container
		global := cmp.Or(os.Getenv("GIT_CONFIG_GLOBAL"), home+"/.gitconfig")
		for _, file := range []string{"/etc/gitconfig", userDir + "/config", global, gitDir + "/config"} {
			config = append(append(config, '\n'), readRegular(file)...)
		}
	}
	core := map[string]string{}
	for _, m := range coreSetting.FindAllStringSubmatch(string(config), -1) {
		core[strings.ToLower(m[1])] = m[2] + m[3]
	}
	excludes := cmp.Or(core["excludesfile"], userDir+"/ignore")
	if rest, inHome := strings.CutPrefix(excludes, "~/"); inHome {
		excludes = filepath.Join(home, rest)
	}
	tree := &workTree{top: top, ignoresCase: strings.EqualFold(core["ignorecase"], "true")}
	tree.tracked = sync.OnceValue(tree.readTracked)
	return ignoreRules{tree: tree}.withFile(relativeTo(top, excludes), "").withFile(gitDir+"/info/exclude", "")
}

func (t *workTree) readTracked() map[string]bool {
	entries, ok := readIndex(t.top)
	if !ok && readRegular(gitDirOf(t.top)+"/index") != nil {
		return nil
	}
	tracked := map[string]bool{}
	for _, e := range entries {
		for name := path.Clean(t.canonical(e.path)); name != "." && !tracked[name]; name = path.Dir(name) {
			tracked[name] = true
		}
	}
	return tracked
}

// canonical returns a name or a pattern in the form in which they are compared.
func (t *workTree) canonical(name string) string {
	if t.ignoresCase {
		name = strings.ToLower(name)
	}
	return norm.NFC.String(name)
}

// nameOf returns the canonical name of an absolute path within the work tree. It is empty for the top.
func (t *workTree) nameOf(file string) string {
	return t.canonical(strings.TrimPrefix(filepath.ToSlash(strings.TrimPrefix(file, t.top)), "/"))
}

// withFile returns the rules with the patterns of a file, which apply in dir.
func (r ignoreRules) withFile(file, dir string) ignoreRules {
	r.patterns = slices.Clip(r.patterns)
	text, _ := valuetext.Decode(readRegular(file))
	for line := range strings.Lines(string(text)) {
		line = strings.TrimRight(line, "\r\n")
		if strings.TrimSpace(line) != "" && !strings.HasPrefix(line, "#") {
			r.patterns = append(r.patterns, ignorePattern{parseGitPattern(r.tree.canonical(line)), dir})
		}
	}
	return r
}

// enter returns the rules of a directory, given those of its parent.
func (r ignoreRules) enter(ctx context.Context, dir string) ignoreRules {
	if _, err := os.Lstat(filepath.Join(dir, ".git")); err == nil {
		return rulesOfWorkTree(ctx, dir).withFile(dir+"/.gitignore", "")
	}
	if r.tree == nil && readRegular(dir+"/.gitignore") == nil {
		return r
	}
	if r.tree == nil { // An archive has only tracked files, but rsync and image builds also copy the ignored ones.
		r.tree = &workTree{top: dir, isCopy: true, tracked: func() map[string]bool { return nil }}
		return r.withFile(dir+"/.gitignore", "")
	}
	r.isIgnored = r.matches(dir, true)
	return r.withFile(dir+"/.gitignore", r.tree.nameOf(dir)+"/")
}

// matches reports whether Git ignores an entry of the directory unless it is tracked.
func (r ignoreRules) matches(file string, isDir bool) bool {
	if r.tree == nil || r.isIgnored {
		return r.isIgnored
	}
	name := r.tree.nameOf(file)
	for _, p := range slices.Backward(r.patterns) {
		if p.matches(strings.TrimPrefix(name, p.dir), isDir) {
			return !p.negated
		}
	}
	return false
}

// ignores reports whether Git ignores an entry of the directory, and for a directory all that is in it.
func (r ignoreRules) ignores(file string, isDir bool) (bool, error) {
	if !r.matches(file, isDir) {
		return false, nil
	}
	if r.tree.isCopy {
		return false, fmt.Errorf("it matches a .gitignore in or below %q, and there is no .git to tell whether it is "+
			"tracked: remove it, or apply a clone. %s", r.tree.top, asIsAdvice)
	}
	tracked := r.tree.tracked()
	if tracked == nil {
		return false, errors.New("it matches a pattern that Git ignores, and the index doesn't tell whether it is tracked: " +
			"run git update-index --no-split-index. " + asIsAdvice)
	}
	return !tracked[r.tree.nameOf(file)], nil
}

// rulesIn returns the rules of a directory by all of its parents.
func rulesIn(ctx context.Context, dir string) (r ignoreRules) {
	if parent := filepath.Dir(dir); parent != dir {
		r = rulesIn(ctx, parent)
	}
	return r.enter(ctx, dir)
}

// walkUnignored is walk for the whole directory. Whoever names a directory that Git ignores and that has no tracked file,
// such as the output of a generator, means its files.
func (c *Checkout) walkUnignored(ctx context.Context, in Scope) error {
	if in.AsIs {
		return c.walk(ctx, ".", ".", nil)
	}
	rules := rulesIn(ctx, c.dir)
	if rules.isIgnored {
		if isUntracked, err := rules.ignores(c.dir, true); err != nil {
			return fmt.Errorf("the directory %q: %w", c.dir, err)
		} else if isUntracked {
			c.Remarks = append(c.Remarks, fmt.Sprintf("Git ignores the directory %q itself, so no file in it is left out", c.dir))
			return c.walk(ctx, ".", ".", nil)
		}
	}
	return cmp.Or(c.walk(ctx, ".", ".", &rules), c.checkLinks())
}

// isIgnored reports whether the walk has left out a relative path, or one of its parents.
func (c *Checkout) isIgnored(name string) bool {
	for ; len(c.ignored) > 0 && name != "." && name != "/"; name = path.Dir(name) {
		if c.ignored[name] {
			return true
		}
	}
	return false
}

// checkLinks returns an error if a symbolic link would publish an ignored file.
func (c *Checkout) checkLinks() error {
	for key, f := range c.files {
		if c.isIgnored(f.path) {
			return fmt.Errorf("the file %q is a symbolic link to %q, which Git ignores. %s", strings.TrimPrefix(key, c.folder),
				f.path, asIsAdvice)
		}
	}
	return nil
}

// checkIgnoredKey returns an error if a key has no file only because that was left out. name is relative to the folder.
func (c *Checkout) checkIgnoredKey(name string) error {
	if !c.isIgnored(path.Clean(name)) {
		return nil
	}
	if info, err := c.root.Lstat(name); err != nil || info.IsDir() {
		return nil
	}
	return fmt.Errorf("Git ignores the file %q, but the key %q exists. If it was published by mistake, delete the key with "+
		"ringkv rm, and its history with ringkv erase. %s", name, c.folder+name, asIsAdvice)
}

// checkDeletion returns an error if a key has no file, and Git would ignore one. Then git add may have left that file out.
// name is relative to the folder.
func (c *Checkout) checkDeletion(name string) error {
	file := path.Clean(name)
	dir := path.Dir(file)
	rules, isListed := c.rules[dir]
	for !isListed && dir != path.Dir(dir) {
		dir = path.Dir(dir)
		rules, isListed = c.rules[dir]
	}
	if rules == nil || rules.tree == nil || rules.isTracked(filepath.Join(c.dir, file)) {
		return nil
	}
	for part := file; part != dir; part = path.Dir(part) {
		isDir := part != file || strings.HasSuffix(name, "/")
		if rules.matches(filepath.Join(c.dir, part), isDir) {
			return fmt.Errorf("the key %q would be deleted, but Git ignores the name %q, so git add may have left its file out: "+
				"commit the file with git add -f, or delete the key with ringkv rm. %s", c.folder+name, part, asIsAdvice)
		}
	}
	return nil
}

// ignoredRemark names what the walk has left out, or returns "".
func (c *Checkout) ignoredRemark() string {
	const most = 20
	if len(c.ignored) == 0 {
		return ""
	}
	names := slices.Sorted(maps.Keys(c.ignored))
	quoted := strings.Trim(fmt.Sprintf("%q", names[:min(len(names), most)]), "[]")
	return fmt.Sprintf("leaving out what Git ignores: %s. %s", humantext.AndMore(quoted, len(names)-most), asIsAdvice)
}
