package diagnosis

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"ringkv/gateway/core/clusterclock"
)

// addClocks adds each program whose clock is off once, with a Todo. That doesn't change the Level, since
// the program goes by the nodes' time meanwhile.
func (f *Facts) addClocks(s *Status) {
	s.WrongClocks = append([]clusterclock.Report{}, f.WrongClocks...)
	slices.SortFunc(s.WrongClocks, func(a, b clusterclock.Report) int { return cmp.Compare(a.Program, b.Program) })
	s.WrongClocks = slices.CompactFunc(s.WrongClocks,
		func(a, b clusterclock.Report) bool { return a.Program == b.Program })
	if f.ClockError != nil && len(s.WrongClocks) == 0 {
		cause, _, _ := strings.Cut(printable(f.ClockError.Error()), ": ")
		s.add("set the wrong clock right, and run an NTP client on each machine", "%s", cause)
	}
	for _, r := range s.WrongClocks {
		offset, direction := time.Duration(r.Ahead*float64(time.Second)).Round(time.Second), "ahead of"
		if offset < 0 {
			direction = "behind"
		}
		others, do := "the others", "set it right, and run an NTP client on its machine. Until then it uses the nodes' time"
		if r.Witness != "" {
			others, do = "that of node "+escaped(r.Witness), "set the wrong one right, and run an NTP client on both machines"
		}
		s.Todo = append(s.Todo, Todo{
			fmt.Sprintf("the clock of %s is %s %s %s", escaped(r.Program), offset.Abs(), direction, others), do})
	}
}

// escaped makes a name that another program has sent fit for a terminal.
func escaped(name string) string {
	quoted := strconv.Quote(name)
	return fmt.Sprintf("%.200s", quoted[1:len(quoted)-1])
}
