package checkout

import (
	"bytes"
	"encoding/binary"
	"os"
	"path/filepath"
	"strings"
)

// This file reads Git's index, as gitformat-index(5) describes it. Git itself is often missing where apply runs,
// or refuses a checkout that belongs to another user.

// The kinds of an indexEntry, from its mode.
const (
	kindMask      = 0o170000
	kindLink      = 0o120000
	kindSubmodule = 0o160000
)

// An indexEntry is a path that Git tracks.
type indexEntry struct {
	path     string // relative to the top of the work tree; a directory of a sparse index ends in a slash
	kind     uint32
	size     uint32 // size of the file when Git wrote it
	unmerged bool
	sparse   bool // skip-worktree is set
}

// readRegular returns the content of a file, or nil if it is no regular file or can't be read.
func readRegular(path string) []byte {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
		return nil
	}
	content, _ := os.ReadFile(path)
	return content
}

// gitDirOf returns Git's own directory for the work tree whose top is dir.
func gitDirOf(dir string) string {
	gitDir := filepath.Join(dir, ".git")
	// In a submodule or a linked work tree, .git is a file that names the directory.
	if named, ok := strings.CutPrefix(string(readRegular(gitDir)), "gitdir:"); ok {
		return relativeTo(dir, strings.TrimSpace(named))
	}
	return gitDir
}

// relativeTo returns the path that a name stands for in a directory.
func relativeTo(dir, name string) string {
	if filepath.IsAbs(name) {
		return name
	}
	return filepath.Join(dir, name)
}

// readIndex returns the entries of the work tree whose top is dir. ok is false if there is no complete index.
func readIndex(dir string) (_ []indexEntry, ok bool) {
	index := readRegular(filepath.Join(gitDirOf(dir), "index"))
	for _, hashSize := range []int{20, 32} { // SHA-1 or SHA-256: with the wrong one, no path has its length
		if entries, ok := parseIndex(index, hashSize); ok {
			return entries, true
		}
	}
	return nil, false
}

func parseIndex(index []byte, hashSize int) (entries []indexEntry, ok bool) {
	const (
		headerSize, statSize, modeOffset, sizeOffset = 12, 40, 24, 36
		extended, stageMask, lengthMask              = 0x4000, 0x3000, 0xfff // of the flags
		skipWorktree                                 = 0x4000                // of the extended flags
	)
	if len(index) < headerSize || string(index[:4]) != "DIRC" {
		return nil, false
	}
	number := binary.BigEndian
	version, rest, previous := number.Uint32(index[4:]), index[headerSize:], ""
	for range number.Uint32(index[8:]) {
		at := statSize + hashSize + 2
		if len(rest) < at+4 { // at least the index's checksum follows
			return nil, false
		}
		flags := number.Uint16(rest[at-2:])
		e := indexEntry{kind: number.Uint32(rest[modeOffset:]) & kindMask, size: number.Uint32(rest[sizeOffset:]),
			unmerged: flags&stageMask != 0}
		if flags&extended != 0 {
			e.sparse, at = number.Uint16(rest[at:])&skipWorktree != 0, at+2
		}
		if version == 4 { // a path begins with the previous one, without so many bytes
			drop := int(rest[at] & 0x7f)
			for ; rest[at]&0x80 != 0 && at+1 < len(rest) && drop <= len(previous); at++ {
				drop = (drop+1)<<7 | int(rest[at+1]&0x7f)
			}
			if at++; drop > len(previous) {
				return nil, false
			}
			e.path = previous[:len(previous)-drop]
		}
		name, _, ended := bytes.Cut(rest[at:], []byte{0})
		if e.path += string(name); !ended || e.path == "" || min(len(e.path), lengthMask) != int(flags&lengthMask) {
			return nil, false
		}
		if at += len(name) + 1; version < 4 {
			at = (at + 7) &^ 7
		}
		entries, previous, rest = append(entries, e), e.path, rest[min(at, len(rest)):]
	}
	return entries, !bytes.HasPrefix(rest, []byte("link")) // a split index has most entries in another file
}
