package program

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// A start ends when the program serves keys. If it can't, the start ends all the same, and says why.
func TestReportStart(t *testing.T) {
	for name, c := range map[string]struct {
		serves time.Duration // how long after its start the program serves keys
		want   []string
	}{
		"at once": {0, []string{"0s STATUS=\nREADY=1"}},
		"soon":    {2 * time.Second, []string{"0s STATUS=no Consul", "2s STATUS=\nREADY=1"}},
		"after an outage": {time.Minute,
			[]string{"0s STATUS=no Consul", "5s STATUS=no Consul\nREADY=1", "1m0s STATUS=\nREADY=1"}},
		"not before it is stopped": {time.Hour, []string{"0s STATUS=no Consul", "5s STATUS=no Consul\nREADY=1"}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, stop := context.WithTimeout(t.Context(), 2*time.Minute)
				defer stop()
				began := time.Now()
				var sent []string
				err := reportStart(ctx, func() string {
					if time.Since(began) < c.serves {
						return "no\nConsul"
					}
					return ""
				}, func(state string) error {
					sent = append(sent, fmt.Sprint(time.Since(began), " ", state))
					return nil
				})
				if err != nil || !slices.Equal(sent, c.want) {
					t.Errorf("reportStart = %v and sends %q, want %q", err, sent, c.want)
				}
			})
		})
	}
}
