package consulacl

import (
	"errors"
	"testing"
	"testing/synctest"
)

func TestAuthorizePrefix(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := with(t, start(t, newFake(), "none"), "app")
		for prefix, want := range map[string]error{"app/": nil, "doc/": ErrDenied} {
			if err := c.AuthorizePrefix(t.Context(), Write, prefix); !errors.Is(err, want) {
				t.Errorf("AuthorizePrefix(%s) = %v, want %v", prefix, err, want)
			}
		}
	})
}
