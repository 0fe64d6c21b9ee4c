package output

import (
	"strings"
	"testing"

	"ringkv/deploy/internal/linediff"
)

func TestLayout(t *testing.T) {
	const key = "config/payments-service/production/database/pool-size"
	for _, tt := range []struct{ rows, want string }{
		{"KEY\tBUSIEST CLIENT\n" + key + "\t100 %  10.0.4.7 consul-template/0.41\n東京\t\x1b\n", `
KEY                       BUSIEST CLIENT
config/p…abase/pool-size  100 %  10.0.4.7 consul-…
東京                      \x1b
`},
		{"NODE\tADDRESS\tNOTE\nn1\t10.0.0.1:5000\t-\nn2\t10.0.0.2:5000\tits disk is full, so it takes no writes\n", `
NODE  ADDRESS
n1    10.0.0.1:5000
n2    10.0.0.2:5000
    NOTE: its disk is full, so it takes no writes
`},
		{"\n" + key + "\tchange\twritten 09:12:40\t\"10\" becomes \"20\"\n", `
config/payments-service/production/database/pool-s
    ize  change  written 09:12:40
    "10" becomes "20"
`},
	} {
		if got := (Screen{Width: 50}).Align(tt.rows); got != tt.want[1:] {
			t.Errorf("got\n%swant%s", got, tt.want)
		}
		for width := 1; width < 50; width++ {
			if got := (Screen{Width: width}).Align(tt.rows); strings.Contains(got, "\x1b") {
				t.Errorf("on %d columns: %q", width, got)
			}
		}
	}
}

func TestDiffLineShowsWhatIsInvisible(t *testing.T) {
	got := Screen{Width: 15, Colour: true}.DiffLine(linediff.Line{Kind: linediff.Added, Text: "\ta\x1b東\r "})
	if want := "    \x1b[32m+→   a\\x1b\x1b[m\n    \x1b[32m↳東\\r␣\x1b[m\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
