package diagnosis

import (
	"strings"
	"testing"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/base/limits"
)

func TestLimitsThatWereReachedAreShown(t *testing.T) {
	f, at := factsOf(t, 3), time.Date(2026, 12, 24, 14, 5, 0, 0, time.UTC)
	f.NodeLimits = map[string][]limits.Report{
		"b": {{Name: "gateways", Value: 8192, What: "gateways", Do: "run fewer", Last: at}}}
	f.GatewayLimits = []limits.Report{{Name: "inflight_bytes", Value: 64 << 20,
		What: "bytes of requests", Do: "raise -max-inflight", Last: at}}
	s := Judge(f)
	const want = `To do:
  b reached the limit gateways (8192 gateways) at 14:05:00 UTC:
    run fewer.
  this gateway reached the limit inflight_bytes (64.0 MiB of requests) at 14:05:00 UTC:
    raise -max-inflight. ` + "`ringkv top` shows which client causes the load.\n"
	if !strings.HasSuffix(s.Text(), want) || s.State != Well {
		t.Errorf("%s:\n%s\nwant it to end in\n%s", s.State, s.Text(), want)
	}
	if len(s.Limits) != 2 || s.Limits[0].Node != "b" || s.Limits[1].Node != "" {
		t.Errorf("limits: %+v", s.Limits)
	}
}

func TestAGatewayThatIsRefusedCallsNoNodeDown(t *testing.T) {
	f := factsOf(t, 3)
	f.Refusing, f.Copies.Silent = []string{"a", "b", "c", "d"}, hashring.Slots
	clear(f.Copies.Answered)
	s := Judge(f)
	if text := s.Text(); s.State != Down || strings.Contains(text, "down") ||
		!strings.HasPrefix(text, "This gateway is refused by four nodes.") ||
		strings.Count(text, "refuses this gateway") != 4 {
		t.Errorf("%s:\n%s", s.State, text)
	}
}
