package httpapi

import (
	"cmp"
	"net/http"
	"strings"
	"unicode"
)

// A State is the readiness that a program reports in its health check.
type State string

// The states. Only one that is ready gets a 200.
const (
	Starting State = "starting"
	Ready    State = "ready"
	Draining State = "draining"
	Failed   State = "failed"
)

// maxHealth is the size of a health page in bytes: Consul keeps 4 KiB, and cuts off the beginning
// of what is longer.
const maxHealth = 1000

// The sizes of a page's lines in bytes. The reason may take nearly the whole page, since it says what to do.
const (
	maxReason     = 960
	maxHealthLine = 300
)

// A HealthPage is the body of /health-check, as Consul's UI shows it. It must stay the same while
// the state does: every difference wakes all blocking queries on the service.
type HealthPage struct {
	ID     string // the id that ?node= has to name
	State  State
	Reason string   // why the program isn't ready, in one line
	Waits  string   // why it serves no requests yet although its check passes, in one line
	Lines  []string // further details
	// OwnLines, if set, replace Lines with ?node=, as Consul asks. They must not depend on the health of other programs,
	// since Consul writes each changed output through Raft.
	OwnLines []string
}

// Health serves a health check: 200 while the program is ready, otherwise 503 with the reason in
// the first line. Other statuses have other meanings to Consul. ?node= names the expected node,
// since an address may have passed to another one. Without ?node=, a page with Waits set is not
// ready.
func Health(page func() HealthPage) Handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		p := page()
		id, _ := parameter(r, "node")
		if id != "" && p.OwnLines != nil {
			p.Lines = p.OwnLines
		}
		switch {
		case id != "" && id != p.ID:
			p.State, p.Reason = Failed, "another node is asked for: this is "+p.ID
		case id == "" && p.State == Ready && p.Waits != "":
			p.State, p.Reason = Starting, p.Waits
		}
		if p.State != Ready {
			Text(w, http.StatusServiceUnavailable, p.text())
			return NotReady
		}
		Text(w, http.StatusOK, p.text())
		return nil
	}
}

func (p HealthPage) text() string {
	var b strings.Builder
	if p.State != Ready {
		b.WriteString(line(fitReason(cmp.Or(p.Reason, "not ready"))))
	}
	b.WriteString(line("status: " + string(p.State)))
	for _, l := range p.Lines {
		l = line(clip(l, maxHealthLine))
		if b.Len()+len(l) > maxHealth {
			break
		}
		b.WriteString(l)
	}
	return b.String()
}

// fitReason returns a reason whole if the page has room for it. Otherwise it drops the middle, since a reason begins
// with the cause and ends with the advice.
func fitReason(s string) string {
	const causeBytes, adviceBytes = 150, 300
	s = strings.ToValidUTF8(s, "?")
	if len(s) <= maxReason {
		return s
	}
	return strings.ToValidUTF8(s[:causeBytes]+"…"+s[len(s)-adviceBytes:], "")
}

// line returns s as one line.
func line(s string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, s) + "\n"
}
