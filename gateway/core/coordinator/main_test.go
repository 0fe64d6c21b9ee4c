package coordinator_test

import (
	"flag"
	"testing"

	"ringkv/integration/harness/tier"
)

func TestMain(m *testing.M) {
	flag.Parse()
	// In these, many clients use the coordinator at once, with real replicas.
	tier.SampleUnderRace(TestContendedTransactionsMakeProgress, TestCrowdsOnOneKey, TestLinearizable, TestNoUpdateIsLost)
	m.Run()
}
