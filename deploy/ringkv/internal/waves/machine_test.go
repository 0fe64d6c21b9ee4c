package waves

import (
	"strings"
	"testing"
	"time"

	"ringkv/gateway/formats/rollout"
)

var passes = Check{Name: "http", OfService: true}

// sights has what a character of a script stands for.
var sights = map[byte]Sight{
	'.': {Checks: Checks{passes}},
	'S': {Checks: Checks{passes}, Silent: true},
	'K': {Checks: Checks{passes}, Read: rollout.KeySet{1}},
	'F': {Checks: Checks{{Name: "http", IsCritical: true}}},
	'W': {Checks: Checks{{Name: "http", Warns: true}}},
	'D': {Checks: Checks{passes, {Name: "disk", Warns: true}}},
	'H': {Checks: Checks{{Name: "http", Warns: true}, {Name: "disk"}}},
	'1': {Checks: Checks{{Name: "http", Warns: true}, passes}},
	'2': {Checks: Checks{{Name: "http", Warns: true}, {Name: "http", Warns: true}}},
	'M': {Checks: Checks{passes, {OfMaintenance: true, IsCritical: true}}},
	'G': {},
	'I': {Checks: Checks{{OfService: true, Interval: 3 * time.Second, Timeout: time.Second}}},
	'N': {Checks: Checks{passes, {Interval: time.Hour}}},
}

// A script has a sight for each second, and a space where the next phase begins. Its verdicts are ? for unproven, + for
// proven, o for dropped out, and x for lost. The hold is 2 seconds, and the grace 3.
func TestAssess(t *testing.T) {
	for name, c := range map[string]struct{ script, want string }{
		"all is well":                       {". ... S.", "+ ??+ ?+"},
		"no client reads":                   {"SSS.", "??xx"},
		"the hold begins with the read":     {". SS...", "+ ????+"},
		"a further key begins a new hold":   {". ..KKK", "+ ????+"},
		"also if it was read before":        {"K ..KKK", "+ ????+"},
		"also after the hold":               {". ... KKK", "+ ??+ ??+"},
		"the client doesn't survive":        {". ... SSS", "+ ??+ ??x"},
		"a restart":                         {". .FF...", "+ ?????+"},
		"a check turns critical":            {". .FFF", "+ ???x"},
		"a check begins to warn":            {". .WWW", "+ ???x"},
		"an old warning":                    {"W WWW", "+ ??+"},
		"it began before the wave":          {".WWWW WWW", "+++++ ??+"},
		"it comes and goes":                 {"W. W.W", "++ ??+"},
		"it turns critical":                 {"W FFF", "+ ??x"},
		"another check warns in its place":  {"D HHH", "+ ??x"},
		"a second instance warns":           {"1 222", "+ ??x"},
		"a check is deregistered":           {"D ...", "+ ??x"},
		"that happens before the wave":      {"D. ...", "++ ??+"},
		"a slow check has to run":           {"I IIIIII", "+ ?????+"},
		"an hourly one of the node doesn't": {"N NNN", "+ ??+"},
		"maintenance before the wave":       {".M. F", "+oo o"},
		"gone before the wave":              {".FFG", "+??o"},
		"maintenance in the wave":           {". MMM", "+ ??x"},
		"gone in the wave":                  {". GGG", "+ ??x"},
	} {
		var m machine
		var got []byte
		for p, script := range strings.Fields(c.script) {
			for _, sight := range []byte(script) {
				m = assess(Rules{Hold: 2 * time.Second, Grace: 3 * time.Second}, m, phase(p), sights[sight], time.Second)
				got = append(got, "?+ox"[m.verdict])
			}
			got = append(got, ' ')
		}
		if string(got) != c.want+" " {
			t.Errorf("%s: the verdicts on %q are %q, want %q", name, c.script, got, c.want)
		}
	}
}
