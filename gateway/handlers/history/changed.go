package history

import "ringkv/hashring/protocol/asof"

// A changeFilter passes on the lines of keys whose value changed after From. It holds back a key's
// first lines until it sees a change. Storing the same value again under a later version isn't one.
type changeFilter struct {
	changeLog
	held    []asof.Line // the key's line at From, and the last one that stored it again
	passing bool        // the key of the last line has changed
}

func (f *changeFilter) filter(lines []asof.Line) (passed []asof.Line) {
	for _, l := range lines {
		if l.Key != f.before.Key {
			f.held, f.passing = nil, false
		}
		changed := f.next(l) != "" && l.Version.After(f.From)
		if f.passing = f.passing || changed; f.passing {
			passed, f.held = append(append(passed, f.held...), l), nil
		} else {
			f.held = append(f.held[:min(len(f.held), 1)], l)
		}
	}
	return passed
}
