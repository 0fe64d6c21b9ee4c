package controller

import "testing"

func TestFoundingTakesTheExpectedNodes(t *testing.T) {
	for _, tt := range []struct {
		name, passing string
		change        func(last *candidate)
		want, why     string
	}{
		{"one of three", "a", nil, "nothing", "waits for 3 nodes: so far there are only a"},
		{"two, of which one lacks the flag", "a b", func(c *candidate) { c.BootstrapExpect = 1 }, "nothing", "only a, b"},
		{"one fails its check", "a b c", func(c *candidate) { c.Failing = true }, "nothing", "only a, b"},
		{"one has data", "a b c", func(c *candidate) { c.Cluster = "old" }, "nothing", "whether there was a placement: c"},
		{"all three, after the usual delay", "a+2 b+2 c+2", nil, "0: a b c", "first nodes"},
	} {
		s := seen(t, nil, tt.passing)
		s.changed, s.remembered = before(2), answers("a b c", nil)
		for i := range s.present {
			s.present[i].BootstrapExpect = 3
		}
		if tt.change != nil {
			tt.change(&s.present[len(s.present)-1])
		}
		if next, why, _ := propose(s); line(next) != tt.want || !says(why, tt.why) {
			t.Errorf("%s: propose = %s, %q; want %s, %q", tt.name, line(next), why, tt.want, tt.why)
		}
	}
}
