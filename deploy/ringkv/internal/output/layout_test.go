package output

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/rivo/uniseg"

	"ringkv/deploy/ringkv/internal/linediff"
)

func TestLayout(t *testing.T) {
	const key = "config/payments-service/production/database/pool-size"
	for _, tt := range []struct{ rows, want string }{
		{"SIZE\tKEY\tBY\n1\t" + key + "\tme\n2\t" + key[10:] + "\t-\n3\t" + key[7:] + "\t-\n4\ta \t\x1b\n", `
SIZE  KEY
1
    KEY: config/payments-service/production/database/pool-size
    BY: me
2     ments-service/production/database/pool-size
3
    KEY: payments-service/production/database/pool-size
4     "a "
    BY: \x1b
`},
		{"KEY\tIN\n" + key + "\tConsul\n東京\tringkv\n", `
KEY   IN
config/payments-service/production/database/pool-size
    IN: Consul
東京  ringkv
`},
		{"CHANGE\tBY\n" + strings.Repeat("x", 28) + "\tdeploy token of payments, 10.0.0.7\n" +
			"y\tdeploy token of payments, 10.0.0.8\n", `
CHANGE                        BY
xxxxxxxxxxxxxxxxxxxxxxxxxxxx  … payments, 10.0.0.7
y                             … payments, 10.0.0.8
`},
		{"NODE\tADDRESS\tNOTE\nn1\t10.0.0.1:5000\t-\nn2\t10.0.0.2:5000\tits disk is full, so it takes no writes\n", `
NODE  ADDRESS
n1    10.0.0.1:5000
n2    10.0.0.2:5000
    NOTE: its disk is full, so it takes no writes
`},
		{"\n" + key + "\tchange\twritten 09:12:40\t\"10\" becomes \"20\"\n", `
config/payments-service/production/database/pool-size
    change  written 09:12:40  "10" becomes "20"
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

func TestACompactTableKeepsWhatDiffers(t *testing.T) {
	rows := "KEY\tBUSIEST CLIENT\n" +
		"config/payments-service/production/database/pool-size\t100 %  10.0.4.7 consul-template/0.41\n" +
		"hosts/eu-west-1/web-07.prod.example.com/config/pool-size\t 98 %  2001:db8:aaaa:bbbb::7 curl\n" +
		"hosts/eu-west-1/web-08.prod.example.com/config/pool-size\t 50 %  2001:db8:aaaa:bbbb::8 curl\n"
	const want = `KEY                       BUSIEST CLIENT
config/p…abase/pool-size  100 %  10.0.4.7 consul-…
…/web-07.prod.…ol-size     98 %  …aaa:bbbb::7 curl
…/web-08.prod.…ol-size     50 %  …aaa:bbbb::8 curl
`
	if got := (Screen{Width: 50}).AlignCompact(rows); got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}

func TestDifferentNamesNeverLookTheSame(t *testing.T) {
	var names []string
	for n := range 32 { // they differ in five places that are far apart
		names = append(names, strings.Join(strings.Split(fmt.Sprintf("-%05b-", n), ""), "/東京/shared/"))
	}
	for _, width := range []int{7, 12, 20, 40} {
		short := columns["KEY"].shorten(append(names, names[3]), width)
		for i, name := range short[:len(names)] {
			if slices.Index(short, name) != i || uniseg.StringWidth(name) > width {
				t.Fatalf("on %d columns, %q is too wide, or stands for two names", width, name)
			}
		}
		if short[len(names)] != short[3] {
			t.Errorf("on %d columns, one name is both %q and %q", width, short[3], short[len(names)])
		}
	}
}

func TestDiffLineShowsWhatIsInvisible(t *testing.T) {
	got := Screen{Width: 15, Colour: true}.DiffLine(linediff.Line{Kind: linediff.Added, Text: "\ta\x1b東\r "})
	if want := "    \x1b[32m+→   a\\x1b\x1b[m\n    \x1b[32m↳東\\r␣\x1b[m\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestAParagraphBreaksBetweenWords(t *testing.T) {
	const text = "  rolling out since 14:05:09: 1 of 3"
	for width, want := range map[int]string{0: text, 36: text, 24: "  rolling out since\n    14:05:09: 1 of 3"} {
		if got := (Screen{Width: width}).Paragraph(text); got != want+"\n" {
			t.Errorf("on %d columns, it is %q, want %q", width, got, want)
		}
	}
}
