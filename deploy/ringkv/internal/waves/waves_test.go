package waves

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"ringkv/gateway/formats/rollout"
)

func TestSizes(t *testing.T) {
	for text, want := range map[string][]int{
		"1,5%,25%": {1, 1, 3, 3, 2}, "4": {4, 4, 2}, "1, 100%": {1, 9}, "99": {10},
		"": nil, "0": nil, "1,": nil, "-1": nil, "0%": nil, "101%": nil, "2.5%": nil, "99999999999999999999": nil,
	} {
		var s Sizes
		var got []int
		if s.Set(text) == nil {
			got = s.For(10)
		}
		if !slices.Equal(got, want) {
			t.Errorf("the waves %q of 10 machines are %v, want %v", text, got, want)
		}
	}
}

func FuzzSizes(f *testing.F) {
	f.Add("1,5%,25%", uint8(10))
	f.Fuzz(func(t *testing.T, text string, machines uint8) {
		var s Sizes
		if s.Set(text) != nil {
			return
		}
		left := int(machines)
		for _, size := range s.For(left) {
			left -= size
		}
		if left != 0 {
			t.Errorf("the waves %q leave out %d of %d machines", text, left, machines)
		}
	})
}

// A script has one character for each second of a machine: see sights. The last one repeats.
// The hold is 3 seconds, and the grace 4.
func TestJudge(t *testing.T) {
	for name, c := range map[string]struct {
		scripts  [3]string
		tolerate int
		want     string
	}{
		"all is well":                  {want: "0:a 5:b 10:c 15:passed"},
		"a restart begins a new hold":  {scripts: [3]string{"..FF."}, want: "0:a 8:b 13:c 18:passed"},
		"the hold begins with a read":  {scripts: [3]string{".SS."}, want: "0:a 7:b 12:c 17:passed"},
		"a failure at the last look":   {scripts: [3]string{".....F"}, want: "0:a 8:a fails with 8:1 failed"},
		"a crash loop adds up":         {scripts: [3]string{".F.F.F.F."}, want: "0:a 7:a fails with 7:1 failed"},
		"an earlier wave fails late":   {scripts: [3]string{"........F"}, want: "0:a 5:b 11:a fails with 11:1 failed"},
		"a neighbour fails":            {scripts: [3]string{2: "..F"}, want: "0:a 5:c fails, though 5:1 failed"},
		"a wrong address":              {scripts: [3]string{2: "S"}, want: "3:c doesn't read 3:1 failed"},
		"the change isn't read":        {scripts: [3]string{".S"}, want: "0:a 4:a has not 4:1 failed"},
		"the client exits":             {scripts: [3]string{".....S"}, want: "0:a 8:a has stopped 8:1 failed"},
		"a later machine is withdrawn": {scripts: [3]string{1: "..M."}, want: "0:a 2:b drops out 5:bc 10:passed"},
		"all are withdrawn":            {scripts: [3]string{"G", "G", "M"}, want: "0:a drops out 0:b drops out 0:c drops out 0:all machines"},
		"a whole wave fails":           {[3]string{".F"}, 2, "0:a 4:a fails with 4:all machines"},
		"a lost machine is no canary":  {[3]string{"S"}, 1, "3:a doesn't read 3:ab 8:c 13:passed"},
		"a lost machine is no wave":    {[3]string{2: "S"}, 1, "3:c doesn't read 3:a 8:b 13:passed"},
	} {
		j := NewJudge(Rules{Sizes{"1"}, 3 * time.Second, 4 * time.Second, c.tolerate}, []string{"a", "b", "c"})
		var events []string
		var next rollout.Progress
		var err error
		for second := 0; second < 60 && !next.Passed && err == nil; second++ {
			note := func(text string, words int) {
				first := strings.TrimSuffix(strings.Join(strings.Fields(text)[:words], " "), ",")
				events = append(events, fmt.Sprint(second, ":", first))
			}
			var losses []string
			next, losses, err = j.Observe(observe(c.scripts, second), time.Second)
			for _, loss := range losses {
				note(loss, 3)
			}
			if wave := j.Confirm(next); len(wave) > 0 {
				note(strings.Join(wave, ""), 1)
			} else if err != nil {
				note(err.Error(), 2)
			} else if next.Passed {
				note("passed", 1)
			}
		}
		if got := strings.Join(events, " "); got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}

func observe(scripts [3]string, second int) (seen []Sight) {
	for _, script := range scripts {
		seen = append(seen, sights[("." + script)[min(second+1, len(script))]])
	}
	return seen
}
