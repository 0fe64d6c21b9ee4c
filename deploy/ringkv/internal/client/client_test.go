package client

import (
	"errors"
	"io"
	"testing"
	"testing/synctest"

	"ringkv/deploy/ringkv/internal/output"
)

// The hint of Retry names this number.
func TestRetryGivesUpAfterFiveRetriesWithoutProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		failure, tries := &Failure{Transient: true}, 0
		err := (&Client{Console: silent}).Retry(t.Context(), func() (progressed bool, err error) {
			tries++
			return false, failure
		})
		if !errors.Is(err, failure) || tries != 1+5 {
			t.Errorf("Retry = %v after %d tries, want the failure after 6", err, tries)
		}
	})
}

var silent = &output.Console{Err: io.Discard}
