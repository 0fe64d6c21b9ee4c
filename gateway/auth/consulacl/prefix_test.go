package consulacl

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
)

func TestAuthorizePrefixChecksEachKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, c := t.Context(), with(t, start(t, newFake(), "none"), "app")
		hidden := errors.New("a key is hidden")
		if _, err := c.AuthorizePrefix(ctx, Write, "doc/", hidden); !errors.Is(err, ErrDenied) {
			t.Errorf("AuthorizePrefix(doc/) = %v, want ErrDenied", err)
		}
		for keyDenied, want := range map[error]error{nil: ErrDenied, hidden: hidden} {
			check, err := c.AuthorizePrefix(ctx, Write, "app/", keyDenied)
			if err != nil {
				t.Fatalf("AuthorizePrefix(app/) = %v, want nil", err)
			}
			if err := check(ctx, []string{"app/a", "app/b"}); err != nil {
				t.Errorf("check(app/a, app/b) = %v, want nil", err)
			}
			err = check(ctx, []string{"app/a", "app/secret"})
			if !errors.Is(err, want) || strings.Contains(err.Error(), "secret") {
				t.Errorf("check(app/a, app/secret) = %v, want %v without the key's name", err, want)
			}
		}
	})
}
