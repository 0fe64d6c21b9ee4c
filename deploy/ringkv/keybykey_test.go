package main

import (
	"testing"
	"time"

	"ringkv/gateway/changeset"
)

func TestALargeStoppedFolderCanBeRemoved(t *testing.T) {
	withCluster(t, withMemory(3*smallMemory, 3*smallMemory, 3*smallMemory), func(t *testing.T, c testCluster) {
		if keys := c.runAway(inFolder("jobs/")); keys <= changeset.MaxKeys {
			t.Fatalf("the folder has stopped at %d keys, which is few enough for one transaction", keys)
		}
		c.removeStopped("jobs/", 5*time.Minute)
	})
}
