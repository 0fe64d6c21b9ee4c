package checkout

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// This file finds where a directory isn't what its repository holds: Git has left files out, or has put stand-ins
// in place of their content. The keys of those files must be neither deleted nor overwritten.

// asIsAdvice ends each refusal that Scope.AsIs overrides.
const asIsAdvice = "To take the directory as it is, add -as-is"

// standIns has the content that stands for a file which a filter of Git hasn't fetched or decrypted.
var standIns = []struct {
	begins *regexp.Regexp
	is     string
}{
	{regexp.MustCompile(`^version https://(git-lfs|hawser)\.github\.com/spec/v1\r?\n(ext-.*\n)*oid sha256:`),
		"a pointer of Git LFS: install that, and run git lfs pull"},
	{regexp.MustCompile(`^/annex/objects/\w+-\S+\s*$`), "a pointer of git-annex: run git annex get"},
	{regexp.MustCompile(`^#\$# git-fat `), "a pointer of git-fat: run git fat pull"},
	{regexp.MustCompile(`^\x00GITCRYPT\x00`), "encrypted by git-crypt: run git-crypt unlock"},
}

// checkContent returns an error if a file's content is a stand-in.
func (c *Checkout) checkContent(s Step) error {
	is := c.standIns[c.folder+s.file.path]
	for _, standIn := range standIns {
		if standIn.begins.Match(s.Value[:min(len(s.Value), 1024)]) {
			is = standIn.is
		}
	}
	if is == "" {
		return nil
	}
	return fmt.Errorf("the file %q is %s. %s", s.file.path, is, asIsAdvice)
}

// inspectAbove inspects the parents of the directory, up to the top of its work tree.
func (c *Checkout) inspectAbove() {
	for dir := c.dir; dir != filepath.Dir(dir); {
		if _, err := os.Lstat(filepath.Join(dir, ".git")); err == nil {
			return
		}
		dir = filepath.Dir(dir)
		c.inspect(dir)
	}
}

var (
	// submodulePath matches a path in .gitmodules, which may be quoted.
	submodulePath = regexp.MustCompile(`(?im)^\s*path\s*=\s*(?:"(.*)"|([^#;\r\n]*[^#;\s]))`)
	// exportIgnore matches a pattern in .gitattributes whose files git archive leaves out.
	exportIgnore  = regexp.MustCompile(`(?m)^[ \t]*([^#\s]\S*).*[ \t]export-ignore(?:\s|$)`)
	sparseSetting = regexp.MustCompile(`(?im)^\s*sparseCheckout\s*=\s*(\w+)`)
)

// An attribute is a pattern of the .gitattributes in a directory.
type attribute struct{ dir, pattern string }

// explains reports whether the pattern selects a missing file, or a missing directory above it.
func (a attribute) explains(file string) bool {
	pattern := parseGitPattern(a.pattern)
	name, err := filepath.Rel(a.dir, file)
	for ; err == nil && name != "." && filepath.IsLocal(name); name = filepath.Dir(name) {
		if pattern.matches(filepath.ToSlash(name), true) {
			_, err := os.Lstat(filepath.Join(a.dir, name))
			return err != nil
		}
	}
	return false
}

// inspectSettings stands in for an index that is missing, as in an archive of a repository, or split. It returns the
// submodules.
func (c *Checkout) inspectSettings(top string) (entries []indexEntry) {
	for _, m := range submodulePath.FindAllSubmatch(readRegular(top+"/.gitmodules"), -1) {
		entries = append(entries, indexEntry{path: string(m[1]) + string(m[2]), kind: kindSubmodule})
	}
	for _, m := range exportIgnore.FindAllSubmatch(readRegular(top+"/.gitattributes"), -1) {
		c.notArchived = append(c.notArchived, attribute{top, string(m[1])})
	}
	folder, gitDir := strings.TrimSuffix(c.folder, "/"), gitDirOf(top)
	if below, isBelow := strings.CutPrefix(top, c.dir); isBelow {
		folder += filepath.ToSlash(below)
	}
	sparse := sparseSetting.FindSubmatch(slices.Concat(readRegular(gitDir+"/config.worktree"), readRegular(gitDir+"/config")))
	if sparse != nil && string(sparse[1]) == "true" {
		c.leftOut[folder] = "this sparse checkout may leave out any file: run git sparse-checkout disable"
	} else if _, err := os.Lstat(gitDir + "/index"); errors.Is(err, fs.ErrNotExist) && len(readRegular(gitDir+"/logs/HEAD")) > 0 {
		c.leftOut[folder] = "this clone has never been checked out: run git checkout"
	}
	return entries
}

// inspectBare notes the files by which a bare repository would be refused. Its config may have a token in a URL.
func (c *Checkout) inspectBare(prefix string) {
	if _, hasHead := c.files[prefix+"HEAD"]; hasHead && c.dirs[prefix+"objects/"] && c.dirs[prefix+"refs/"] {
		const is = "Git's own, of a bare repository: apply a clone of that"
		c.standIns[prefix+"HEAD"], c.standIns[prefix+"config"] = is, is
	}
}

// inspect notes what Git has left out or replaced, if top is the top of a work tree or an archive.
func (c *Checkout) inspect(top string) {
	if _, err := os.Lstat(filepath.Join(top, ".git")); err == nil {
		c.isWorkTree = true
	}
	entries, ok := readIndex(top)
	if !ok {
		entries = c.inspectSettings(top)
	}
	for _, e := range entries {
		if !e.sparse && !e.unmerged && e.kind != kindSubmodule && e.kind != kindLink {
			continue
		}
		path := filepath.Join(top, e.path)
		name, err := filepath.Rel(c.dir, path)
		if name = filepath.ToSlash(name); err != nil || isDotted(name) { // as is one outside of the directory
			continue
		}
		switch info, err := os.Lstat(path); {
		case e.sparse && err != nil, e.sparse && strings.HasSuffix(e.path, "/"):
			c.leftOut[c.folder+name] = fmt.Sprintf("this sparse checkout leaves out %q: run git sparse-checkout "+
				"disable", name)
		case e.kind == kindSubmodule && !isCheckedOut(path):
			c.leftOut[c.folder+name] = fmt.Sprintf("the submodule %q isn't checked out: run git submodule update "+
				"--init --recursive", name)
		case e.unmerged:
			c.standIns[c.folder+name] = "in a merge conflict: resolve that, and run git add"
		case e.kind == kindLink && err == nil && info.Mode().IsRegular() && info.Size() == int64(e.size):
			c.standIns[c.folder+name] = "a symbolic link that Git has written as text: check it out with " +
				"core.symlinks=true"
		}
	}
}

// isCheckedOut reports whether the directory of a submodule has its files, of which there may be none.
func isCheckedOut(dir string) bool {
	entries, _ := os.ReadDir(dir)
	if slices.ContainsFunc(entries, func(e os.DirEntry) bool { return !isDotted(e.Name()) }) {
		return true
	}
	_, ok := readIndex(dir)
	return ok
}

// whyLeftOut says why a key has no file although the repository may have one, or returns "". The key may also be
// a folder with such a file.
func (c *Checkout) whyLeftOut(key string) string {
	if strings.HasSuffix(key, "/") {
		for name, why := range c.leftOut {
			if strings.HasPrefix(name, key) {
				return why
			}
		}
	}
	for end := len(key); end > 0; end = strings.LastIndexByte(key[:end], '/') {
		if why := c.leftOut[key[:end]]; why != "" {
			return why
		}
	}
	for _, a := range c.notArchived {
		if !c.isWorkTree && a.explains(filepath.Join(c.dir, strings.TrimPrefix(key, c.folder))) {
			return fmt.Sprintf("git archive leaves out %q, by export-ignore in .gitattributes: apply a clone", a.pattern)
		}
	}
	return ""
}

// leftOutRemark says what Git has left out, or returns "".
func (c *Checkout) leftOutRemark() string {
	if len(c.leftOut) == 0 {
		return ""
	}
	more := ""
	if len(c.leftOut) > 1 {
		more = fmt.Sprintf(" (and %d more)", len(c.leftOut)-1)
	}
	return "publishing only a part of the repository, since " +
		c.leftOut[slices.Min(slices.Collect(maps.Keys(c.leftOut)))] + more
}
