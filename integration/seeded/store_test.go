package seeded

import (
	"path"
	"testing"
)

// storeBugs are in node/store.
var storeBugs = []bug{
	{"acknowledged before the sync", "jsonstore/write.go",
		`	if err := seg.file.Sync(); err != nil {
		return s.fail("sync "+seg.name(), err)
	}
`,
		""},
	{"failed sync ignored", "jsonstore/write.go",
		`return s.fail("sync "+seg.name(), err)`, "_ = err"},
	{"failed sync taken for a full disk", "jsonstore/write.go",
		`return s.fail("sync "+seg.name(), err)`, "return s.takeBackLocked(err)"},
	{"failed write not cut off", "jsonstore/write.go",
		"err := seg.file.Truncate(seg.size.Load())", "err := error(nil)"},
	{"new segment without a sync of the directory", "jsonstore/segment.go",
		"err := s.disk.SyncDir()", "err := error(nil)"},
	{"whole file without a sync of the directory", "disk/writefile.go",
		"err := d.SyncDir()", "err := error(nil)"},
	{"compacted segment not synced", "jsonstore/copier.go",
		"if err := c.out.file.Sync(); err != nil", "if err := error(nil); err != nil"},
	{"compacted segment without a sync of the directory", "jsonstore/compact.go",
		"err := s.disk.SyncDir()", "err := error(nil)"},
	{"old segments removed before the rename", "jsonstore/compact.go",
		"if err := s.disk.Rename(temp",
		`for _, seg := range run[:len(run)-1] {
		_ = s.disk.Remove(seg.name())
	}
	if err := s.disk.Rename(temp`},
	{"compaction misses writes that came meanwhile", "jsonstore/index.go",
		"case old && copied:", "case copied:"},
	{"torn end taken for damage", "jsonstore/load.go",
		"if !l.last {",
		`if l.last {
		l.finish()
	} else {`},
	{"torn end not cut", "jsonstore/load.go",
		"err := f.file.Truncate(l.good)", "err := error(nil)"},
	{"damage in the middle taken for a torn end", "jsonstore/recovery.go",
		`r.finish()
		r.gap`,
		"r.gap"},
	{"missing batch not noticed", "jsonstore/recovery.go",
		"if !follows || p.place.line > 1 {", "if p.place.line > 1 {"},
	{"last write of a failed disk trusted", "jsonstore/load.go",
		"return l.rewrite(start, l.good)", "return nil"},
	{"seal of a failed disk trusted", "jsonstore/load.go",
		"return l.rewrite(l.sealAt, l.f.bytes)", "return nil"},
	{"header of a killed process trusted", "jsonstore/load.go", "start = 0", "_ = l.good"},
	{"old segments removed before the new one's name is durable", "jsonstore/open.go",
		`if err := s.disk.SyncDir(); err != nil {
		return fmt.Errorf("sync the directory: %w", err)
	}
	for _, name`,
		"for _, name"},
	{"late answer of a check thrown away", "jsonstore/check.go",
		`return s.fail("check the disk", err)`, "return err"},
	{"checksum ignored", "jsonstore/decode.go",
		"end < s.at || !hasSum(", "end < s.at || false && !hasSum("},
	{"lost line of an unknown key ignored", "jsonstore/load.go",
		"case l.lost >= 0:", "case l.lost >= 0 && l.s == nil:"},
	{"damaged state of a slot ignored", "jsonstore/load.go",
		"s.index.badState(); bad && !s.options.ReadOnly {", "s.index.badState(); bad && s == nil {"},
	{"damaged key answered with what was before", "jsonstore/load.go",
		"l.s.index.put(ln, at)",
		`if !ln.ok {
		return
	}
	l.s.index.put(ln, at)`},
	{"damage forgotten by a hint", "jsonstore/hint.go",
		"&^flagForgotten)", "&^(flagForgotten|flagDamaged))"},
	{"drop without a segment of its own", "jsonstore/write.go",
		" || len(b.Drop) > 0: // see", ": // see"},
	{"drop not written", "jsonstore/write.go",
		"for _, slot := range b.Drop {", "for _, slot := range b.Drop[:0] {"},
	{"drop left out of a hint", "jsonstore/hint.go",
		"t.lines[droppedLine]; at.seg == seg {",
		"t.lines[droppedLine]; at.seg == seg && t == nil {"},
	{"drop left out by a compaction that does not begin at the oldest segment",
		"jsonstore/copier.go", " && c.out.from > 1 {", " && c == nil {"},
	{"forgotten tombstone left out while an older value is left", "jsonstore/copier.go",
		" && e.oldest >= uint32(c.out.from)", ""},
	{"forgotten tombstone without a place on disk", "jsonstore/forget.go",
		"t.flagLocked(i, flagForgotten)",
		`t.flagLocked(i, flagForgotten)
	t.entries[i].location = location{}`},
	{"hint hides where a key's lines begin", "jsonstore/load.go",
		"if listed < h.lines {", "if listed > h.lines {"},
	{"line copied by a compaction taken for garbage that is gone", "jsonstore/index.go",
		"case !copied:", "default:"},
	{"new record forgets where its key's lines begin", "jsonstore/table.go",
		"old.keyLen, min(old.oldest, e.oldest)", "old.keyLen, e.oldest"},
	{"digest not updated where a record is replaced", "jsonstore/table.go",
		"	t.digest += e.digest(key) - old.digest(key)\n", ""},
	{"digest counts damaged records", "jsonstore/table.go",
		"e.has(flagDamaged | flagForgotten) {", "e.has(flagForgotten) {"},
	{"clock forgets what was promised", "jsonstore/line.go",
		"record.Later(l.Version, record.Later(l.Origin, l.Ballot))",
		"record.Later(l.Version, l.Origin)"},
	{"mark left out of a hint", "jsonstore/hint.go",
		"&^flagForgotten)", "&^(flagForgotten|flagMarked))"},
	{"old files without a sync of the directory", "jsonstore/note.go",
		`if err := p.disk.SyncDir(); err != nil {
		return p.fail("sync the directory", err)`,
		`if err := error(nil); err != nil {
		return p.fail("sync the directory", err)`},
	{"times of files go back with the clock", "jsonstore/clock.go",
		"max(c.now().UnixMilli(), last+1)", "c.now().UnixMilli()"},
	{"old values removed without a note", "jsonstore/note.go",
		"p.since = upTo", "_ = upTo"},
	{"old values removed as soon as nobody may ask for them", "jsonstore/trim.go",
		"p.history + clockMargin", "p.history"},
	{"newest old values removed first", "jsonstore/trim.go",
		"f := p.files[0]", "f := p.files[n-1]"},
	{"write refused while there are old values", "jsonstore/room.go",
		"!disk.IsFull(err) || ", "err != nil || "},
	{"what an older program has left counts as the past", "jsonstore/past.go",
		"seg.made.Before(s.past.began)", "false"},
	{"values from before a drop count as the past", "jsonstore/write.go",
		"b.Date(s.active.made)", "b.Date(s.segments.list()[0].made)"},
	{"copies count for slots that know nothing of them", "jsonstore/ask.go",
		"return src.made.Equal(c.Copied)", "return true"},
	{"copies go all at once", "jsonstore/copies.go", "!l.Until.IsZero()", "false"},
}

// TestEachBugOfTheStoreIsNoticed takes 9 minutes with -planted 1.
func TestEachBugOfTheStoreIsNoticed(t *testing.T) {
	skipUnlessPlanted(t)
	for _, b := range storeBugs {
		t.Run(b.name, func(t *testing.T) {
			b.file = path.Join("node/store", b.file)
			b.mustBeNoticed(t, "./node/store/...")
		})
	}
}
