package client

import (
	"errors"
	"testing"
	"testing/synctest"
)

// The hint of Retry names this number.
func TestRetryGivesUpAfterFiveRetriesWithoutProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		failure, tries := &Failure{Transient: true}, 0
		err := new(Client).Retry(t.Context(), func() (progressed bool, err error) {
			tries++
			return false, failure
		})
		if !errors.Is(err, failure) || tries != 1+5 {
			t.Errorf("Retry = %v after %d tries, want the failure after 6", err, tries)
		}
	})
}
