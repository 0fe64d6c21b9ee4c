package inprocess_test

import (
	"strings"
	"testing"

	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

func TestProgramsStartAndWarnOfMistakesInVariables(t *testing.T) {
	tier.CI(t)
	inprocess.Test(t, inprocess.Options{Nodes: 1, Replicas: 1}, func(t *testing.T, c *inprocess.Cluster) {
		for program, variable := range map[string]string{"n2": "CONSUL_TLS_SERVER_NAME", "g2": "RINGKV_LABEL"} {
			c.Start(t, program, variable+"=rack-1 # replaced in May", "RINGKV_TRUST_LOOPBAK=false")
			c.WaitWhole(t)
			for _, want := range []string{variable + " seems to end in a comment", "RINGKV_TRUST_LOOPBAK has no effect"} {
				if log := c.Log(t, program); !strings.Contains(log, want) {
					t.Errorf("the log of %s lacks %q:\n%s", program, want, log)
				}
			}
		}
	})
}
