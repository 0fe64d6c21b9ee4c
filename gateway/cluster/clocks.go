package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"time"

	"ringkv/gateway/clusterclock"
)

// addClocks adds each program whose clock is off once, with a Todo. That doesn't change the Level, since
// the program goes by the nodes' time meanwhile.
func (f *Facts) addClocks(s *Status) {
	s.WrongClocks = append([]clusterclock.Report{}, f.WrongClocks...)
	slices.SortFunc(s.WrongClocks, func(a, b clusterclock.Report) int { return cmp.Compare(a.Program, b.Program) })
	s.WrongClocks = slices.CompactFunc(s.WrongClocks,
		func(a, b clusterclock.Report) bool { return a.Program == b.Program })
	for _, r := range s.WrongClocks {
		offset, direction := time.Duration(r.Ahead*float64(time.Second)).Round(time.Second), "ahead of"
		if offset < 0 {
			direction = "behind"
		}
		name := strconv.Quote(r.Program) // another program has sent it
		s.Todo = append(s.Todo, Todo{
			Trouble: fmt.Sprintf("the clock of %.200s is %s %s the others", name[1:len(name)-1], offset.Abs(), direction),
			Do:      "set it right, and run an NTP client on its machine. Until then it uses the nodes' time",
		})
	}
}
