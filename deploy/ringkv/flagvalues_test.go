package main

import (
	"io"
	"strings"
	"testing"
)

func TestAWrongValueOfAFlagNamesTheRightOnes(t *testing.T) {
	for _, line := range []string{"ls -json=no", "rm -r app/ -yes=y", "put app/k -q=on v"} {
		if _, err := start(strings.Fields(line), io.Discard); err == nil || !strings.Contains(err.Error(), "true or false") {
			t.Errorf("ringkv %s: %v", line, err)
		}
	}
}
