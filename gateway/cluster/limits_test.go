package cluster

import (
	"strings"
	"testing"
	"time"

	"ringkv/gateway/limits"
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
    raise -max-inflight.
`
	if !strings.HasSuffix(s.Text(), want) || s.State != Well {
		t.Errorf("%s:\n%s\nwant it to end in\n%s", s.State, s.Text(), want)
	}
	if len(s.Limits) != 2 || s.Limits[0].Node != "b" || s.Limits[1].Node != "" {
		t.Errorf("limits: %+v", s.Limits)
	}
}
