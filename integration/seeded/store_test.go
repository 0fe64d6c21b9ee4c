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
		`return s.fail("sync "+seg.name(), err)`, "return s.rollBackLocked(err)"},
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
		"if err := s.Disk().Rename(temp",
		`for _, seg := range run[:len(run)-1] {
		_ = s.disk.Remove(seg.name())
	}
	if err := s.Disk().Rename(temp`},
	{"compaction misses writes that came meanwhile", "jsonstore/internal/keydir/compaction.go",
		"case old && copied:", "case copied:"},
	{"torn end taken for damage", "jsonstore/load.go",
		"if !l.last {",
		`if l.last {
		l.Finish()
	} else {`},
	{"torn end not cut", "jsonstore/load.go",
		"err := f.file.Truncate(l.Good)", "err := error(nil)"},
	{"damage in the middle taken for a torn end", "jsonstore/internal/jsonl/recovery.go",
		`r.Finish()
		r.gap`,
		"r.gap"},
	{"missing batch not noticed", "jsonstore/internal/jsonl/recovery.go",
		"if !follows || p.Pos.Line > 1 {", "if p.Pos.Line > 1 {"},
	{"last write of a failed disk trusted", "jsonstore/load.go",
		"return l.rewrite(start, l.Good)", "return nil"},
	{"seal of a failed disk trusted", "jsonstore/load.go",
		"return l.rewrite(l.sealAt, l.f.bytes)", "return nil"},
	{"header of a killed process trusted", "jsonstore/load.go", "start = 0", "_ = l.Good"},
	{"old segments removed before the new one's name is durable", "jsonstore/open.go",
		`if err := s.disk.SyncDir(); err != nil {
		return fmt.Errorf("sync the directory: %w", err)
	}
	for _, name`,
		"for _, name"},
	{"late answer of a check thrown away", "jsonstore/check.go",
		`return s.fail("check the disk", err)`, "return err"},
	{"checksum ignored", "jsonstore/internal/jsonl/decode.go",
		"end < s.at || !hasSum(", "end < s.at || false && !hasSum("},
	{"lost line of an unknown key ignored", "jsonstore/load.go",
		"case l.Lost >= 0:", "case l.Lost >= 0 && l.s == nil:"},
	{"damaged state of a slot ignored", "jsonstore/load.go",
		"s.index.BadState(); bad && !s.options.ReadOnly {", "s.index.BadState(); bad && s == nil {"},
	{"damaged key answered with what was before", "jsonstore/load.go",
		"l.s.index.Put(&p.Line, at, min(l.f.number, l.unlisted))",
		"if !p.OK {\nreturn\n}\nl.s.index.Put(&p.Line, at, min(l.f.number, l.unlisted))"},
	{"damage forgotten by a hint", "jsonstore/internal/keydir/hint.go",
		"&^flagForgotten)", "&^(flagForgotten|flagDamaged))"},
	{"drop without a segment of its own", "jsonstore/write.go",
		"len(b.Drop) > 0: // see", "false: // see"},
	{"drop not written", "jsonstore/write.go",
		"for _, slot := range b.Drop {", "for _, slot := range b.Drop[:0] {"},
	{"drop left out of a hint", "jsonstore/internal/keydir/hint.go",
		"t.lines[droppedLine]; at.Seg == seg {",
		"t.lines[droppedLine]; at.Seg == seg && t == nil {"},
	{"drop left out by a compaction that does not begin at the oldest segment",
		"jsonstore/internal/keydir/compaction.go", " && first > 1 {", " && x == nil {"},
	{"forgotten tombstone left out while an older value is left",
		"jsonstore/internal/keydir/compaction.go",
		" && e.oldest >= uint32(first)", ""},
	{"forgotten tombstone without a place on disk", "jsonstore/internal/keydir/tombstones.go",
		"x.flipLocked(t, i, flagForgotten)",
		`x.flipLocked(t, i, flagForgotten)
	t.entries[i].Location = Location{}`},
	{"hint hides where a key's lines begin", "jsonstore/load.go",
		"if listed < h.Lines {", "if listed > h.Lines {"},
	{"line copied by a compaction taken for garbage that is gone",
		"jsonstore/internal/keydir/compaction.go",
		"case !copied:", "default:"},
	{"new record forgets where its key's lines begin", "jsonstore/internal/keydir/table.go",
		"old.keyLen, min(old.oldest, e.oldest)", "old.keyLen, e.oldest"},
	{"digest not updated where a record is replaced", "jsonstore/internal/keydir/table.go",
		"	t.digest += e.digest(key) - old.digest(key)\n", ""},
	{"digest counts damaged records", "jsonstore/internal/keydir/table.go",
		"e.has(flagDamaged | flagForgotten) {", "e.has(flagForgotten) {"},
	{"clock forgets what was promised", "jsonstore/internal/jsonl/line.go",
		"record.Later(l.Version, record.Later(l.Origin, l.Ballot))",
		"record.Later(l.Version, l.Origin)"},
	{"mark left out of a hint", "jsonstore/internal/keydir/hint.go",
		"(e.flags&^flagForgotten)", "(e.flags&^(flagForgotten|flagMarked))"},
	{"old files without a sync of the directory", "jsonstore/internal/retention/manifest.go",
		`if err := a.disk.SyncDir(); err != nil {
		return a.options.Fail("sync the directory", err)`,
		`if err := error(nil); err != nil {
		return a.options.Fail("sync the directory", err)`},
	{"times of files go back with the clock", "jsonstore/internal/retention/clock.go",
		"max(c.now().UnixMilli(), last+1)", "c.now().UnixMilli()"},
	{"old values removed without a change of the manifest",
		"jsonstore/internal/retention/manifest.go",
		"a.since = upTo", "_ = upTo"},
	{"old values removed as soon as nobody may ask for them",
		"jsonstore/internal/retention/expire.go",
		"a.options.Period + clockMargin", "a.options.Period"},
	{"clock trusted after a start", "jsonstore/internal/retention/expiryclock.go",
		"case gap <= maxTrustedGap:", "case gap <= maxTrustedGap || c != nil:"},
	{"newest old values removed first", "jsonstore/internal/retention/expire.go",
		"f := a.files[0]", "f := a.files[n-1]"},
	{"write refused while there are old values", "jsonstore/internal/retention/evict.go",
		"if !disk.IsFull(err) || ", "if err != nil || "},
	{"what an older program has left counts as the past", "jsonstore/history.go",
		"seg.made.Before(s.options.HistoryBegan)", "false"},
	{"values from before a drop count as the past", "jsonstore/write.go",
		"b.Date(s.active.made)", "b.Date(s.segments.list()[0].made)"},
	{"copies count for slots that know nothing of them", "jsonstore/source.go",
		"return src.made.Equal(c.Copied)", "return true"},
	{"copies go all at once", "jsonstore/internal/retention/backfill.go",
		"!l.Until.IsZero()", "false"},
}

func TestEachBugOfTheStoreIsNoticed(t *testing.T) {
	skipUnlessPlanted(t)
	for _, b := range storeBugs {
		t.Run(b.name, func(t *testing.T) {
			b.file = path.Join("node/store", b.file)
			// One package at a time, since -failfast stops none that has begun. The bug's own is the quickest.
			b.mustBeNoticed(t, "-p", "1", "./"+path.Dir(b.file), "./node/store/jsonstore", "./node/store/...")
		})
	}
}
