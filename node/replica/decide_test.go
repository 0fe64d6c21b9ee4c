package replica

import (
	"testing"

	"ringkv/hashring/protocol/record"
)

func v(n int) record.Version { return record.Version{HLC: uint64(n)} }

func TestDecide(t *testing.T) {
	held := KeyState{Version: v(5), Accepted: true}
	promised := KeyState{Version: v(5), Accepted: true, Ballot: v(7)}
	fenced := KeyState{Version: v(5), Accepted: true, Fence: v(7)}
	derived := KeyState{Version: v(5), Accepted: true, Derived: true}
	deleted := KeyState{Version: v(5), Accepted: true, Deleted: true}
	copied, again := KeyState{Version: v(5)}, Write{Version: v(5)}
	sameIndex, laterWriter := Write{Version: v(5), AskedFirst: true}, record.Version{HLC: 5, Writer: 1}
	collided := KeyState{Version: laterWriter, Accepted: true}
	deletedAtOnce := KeyState{Version: laterWriter, Accepted: true, Deleted: true}
	earlier := Write{Version: v(4), AskedFirst: true}
	for name, row := range map[string]struct {
		key   KeyState
		write Write
		want  Verdict
	}{
		"first write of a key":          {KeyState{}, Write{Version: v(1)}, Accept},
		"newer":                         {held, Write{Version: v(9)}, Accept},
		"newer tombstone":               {held, Write{Version: v(9), Deleted: true}, Accept},
		"newer than a copy":             {copied, Write{Version: v(9)}, Accept},
		"older":                         {held, Write{Version: v(4)}, Reject},
		"below the promise":             {promised, Write{Version: v(6)}, Reject},
		"at the promise":                {promised, Write{Version: v(7)}, Accept},
		"above the promise":             {promised, Write{Version: v(8)}, Accept},
		"up to the fence":               {fenced, Write{Version: v(7)}, Reject},
		"above the fence":               {fenced, Write{Version: v(8)}, Accept},
		"again":                         {held, again, AlreadyStored},
		"again, promised since":         {promised, again, AlreadyStored},
		"again, fenced since":           {fenced, again, AlreadyStored},
		"here only as a copy":           {KeyState{Version: v(5), Ballot: v(7)}, again, Reject},
		"watermark at the same version": {deleted, again, Reject},
		"overlapped":                    {held, earlier, Overlapped},
		"overlapped at its own index":   {collided, sameIndex, Reject},
		"and by a tombstone":            {deletedAtOnce, sameIndex, Overlapped},
		"overlapped, didn't ask":        {held, Write{Version: v(4)}, Reject},
		"overlapped by a derived one":   {derived, earlier, Reject},
		"overlapped by a copy":          {copied, earlier, Reject},
		"overlapped, below the promise": {promised, earlier, Reject},
		"overlapped, up to the fence":   {fenced, earlier, Reject},
	} {
		if got := Decide(row.key, row.write); got != row.want {
			t.Errorf("%s: Decide(%+v, %+v) = %v, want %v", name, row.key, row.write, got, row.want)
		}
	}
}

func TestMayPromise(t *testing.T) {
	for name, row := range map[string]struct {
		key    KeyState
		ballot int
		want   bool
	}{
		"nothing held":         {KeyState{}, 1, true},
		"newer than all":       {KeyState{Version: v(5), Ballot: v(6), Fence: v(7)}, 8, true},
		"the same once more":   {KeyState{Version: v(5), Ballot: v(7)}, 7, true},
		"below a promise":      {KeyState{Version: v(5), Ballot: v(7)}, 6, false},
		"that of the record":   {KeyState{Version: v(5)}, 5, false},
		"older than a record":  {KeyState{Version: v(5)}, 4, false},
		"that of the fence":    {KeyState{Fence: v(5)}, 5, false},
		"zero, nothing at all": {KeyState{}, 0, false},
	} {
		if got := MayPromise(row.key, v(row.ballot)); got != row.want {
			t.Errorf("%s: MayPromise(%+v, %d) = %v", name, row.key, row.ballot, got)
		}
	}
}
