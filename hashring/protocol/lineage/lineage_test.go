package lineage

import (
	"testing"

	"ringkv/hashring/protocol/record"
)

func v(n uint64) record.Version { return record.Version{HLC: n, Writer: 1} }

// ballot and plain return a record that a ballot wrote, and one that a plain write did.
func ballot(n uint64) record.Record { return record.Record{Version: v(n), Derived: true} }
func plain(n uint64) record.Record  { return record.Record{Version: v(n)} }

// accepted and refused return the link of a ballot that was built on parent.
func accepted(n uint64, parent record.Record) Link { return Link{v(n), ParentOf(parent), true} }
func refused(n uint64, parent record.Record) Link  { return Link{v(n), ParentOf(parent), false} }

func complete(floor uint64, links ...Link) Report { return Report{links, true, v(floor)} }
func partial(floor uint64, links ...Link) Report  { return Report{links, false, v(floor)} }

// The write in question is 5, and was built on 3.
func TestResolve(t *testing.T) {
	cas := Write{Version: v(5), Replicas: 3}
	put := Write{Version: v(5), Replicas: 3, Plain: true}
	asked := Write{Version: v(5), Replicas: 3, Plain: true, AskedFirst: true}
	ofFour := Write{Version: v(5), Replicas: 4}
	own, child, sibling := accepted(5, plain(3)), accepted(6, ballot(5)), accepted(6, plain(3))
	for _, row := range []struct {
		name    string
		write   Write
		chosen  record.Record
		reports []Report
		want    Outcome
	}{
		{"the write itself is chosen", cas, ballot(5), nil, Committed},
		{"no report", cas, ballot(9), nil, Unknown},
		{"the parents lead to the write", cas, ballot(9),
			[]Report{partial(9, accepted(9, ballot(6))), partial(7, refused(6, ballot(5)))}, Committed},
		{"the parents skip the write", cas, ballot(9),
			[]Report{partial(9, own, accepted(6, plain(3)), accepted(9, ballot(6)))}, Rejected},
		{"the parents skip the write to an absent key", cas, ballot(9),
			[]Report{partial(9, accepted(9, record.Record{}))}, Rejected},
		{"a parent is missing", cas, ballot(9),
			[]Report{complete(9, accepted(9, ballot(6))), complete(9)}, Unknown},
		{"a copy doesn't hide the parent", cas, ballot(9),
			[]Report{partial(9, accepted(9, ballot(5))), partial(9, Link{Version: v(9)})}, Committed},
		{"a watermark has the version of the ballot", cas, ballot(9),
			[]Report{partial(9, accepted(9, plain(5))), partial(9), partial(9)}, Unknown},

		{"overwritten after a quorum accepted it", cas, plain(8),
			[]Report{partial(8, own), partial(8, own)}, Committed},
		{"overwritten after a quorum accepted its child", cas, plain(8),
			[]Report{partial(8, child), partial(8, child)}, Committed},
		{"overwritten after a quorum accepted its sibling", cas, plain(8),
			[]Report{complete(8, accepted(6, plain(3))), complete(8, accepted(6, plain(3)))}, Rejected},
		{"overwritten, and two never accepted it", cas, ballot(9),
			[]Report{complete(9, accepted(9, plain(8))), complete(9, refused(5, plain(3)))}, Rejected},
		{"overwritten, and each accepted another descendant", cas, plain(8),
			[]Report{complete(8, own), complete(8, child), complete(8)}, Rejected},
		{"one replica logged it twice", cas, plain(8), []Report{complete(8, own, own)}, Unknown},
		{"the third replica decides", cas, plain(8), []Report{complete(8, own), complete(8)}, Unknown},
		{"the third replica decides on its child", cas, plain(8),
			[]Report{complete(8, child), complete(8)}, Unknown},
		{"the third replica may still accept it", cas, plain(8),
			[]Report{complete(8, own), complete(8), complete(5)}, Unknown},
		{"the third replica has forgotten", cas, plain(8),
			[]Report{complete(8, own), complete(8), partial(8)}, Unknown},
		{"a replica may still accept a child that nobody names", cas, plain(8),
			[]Report{complete(8), complete(6)}, Unknown},
		{"a quorum accepted a version of unknown descent", cas, plain(8),
			[]Report{complete(8, Link{v(6), nil, true}), complete(8, Link{v(6), nil, true})}, Unknown},
		{"a child above chosen can't get a quorum", cas, plain(8),
			[]Report{complete(9, refused(9, ballot(5))), complete(8)}, Rejected},
		{"two of four are no quorum", ofFour, plain(8),
			[]Report{complete(8, own), complete(8, own), complete(8)}, Unknown},
		{"two of four are a veto", ofFour, plain(8), []Report{complete(8), complete(8)}, Rejected},

		{"a plain write is a parent", put, ballot(9),
			[]Report{partial(9, accepted(9, plain(5)))}, Committed},
		{"a plain write is skipped", asked, ballot(9),
			[]Report{partial(9, accepted(9, plain(3)))}, Rejected},
		{"a plain write is overwritten", put, plain(8), []Report{complete(8), complete(8)}, Unknown},
		{"one that asked first is overwritten", asked, plain(8),
			[]Report{complete(8), complete(8)}, Committed},
		{"one that asked first is skipped by a chosen ballot, and then overwritten", asked, plain(8),
			[]Report{complete(8, sibling), complete(8, sibling)}, Rejected},
		{"one that asked first is skipped by a ballot that may be chosen", asked, plain(8),
			[]Report{complete(8, sibling), complete(8)}, Rejected},
		{"one that asked first is skipped by a ballot without a quorum", asked, plain(8),
			[]Report{complete(8, sibling), complete(8), complete(8)}, Committed},
		{"the third replica decides between a sibling and a child", asked, plain(8),
			[]Report{complete(8, sibling), complete(8, accepted(7, plain(5)))}, Unknown},
		{"a child of a plain write is chosen after a sibling", put, plain(8),
			[]Report{complete(8, sibling, accepted(7, plain(5))), complete(8, accepted(7, plain(5)))}, Committed},
		{"a ballot of unknown descent may be chosen", asked, plain(8),
			[]Report{complete(8, accepted(7, ballot(6))), complete(8)}, Unknown},
		{"one that asked first may be below a watermark", asked, ballot(9),
			[]Report{partial(9, accepted(9, plain(8))), partial(9), partial(9)}, Unknown},
	} {
		if got := Resolve(row.write, row.chosen, row.reports); got != row.want {
			names := [...]string{Unknown: "unknown", Committed: "committed", Rejected: "rejected"}
			t.Errorf("%s: %s, want %s", row.name, names[got], names[row.want])
		}
	}
}
