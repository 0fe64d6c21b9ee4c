package consulacl

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// An operator may choose a token's secret, and so use that of an expired token again.
func TestANewTokenWithTheSecretOfAnExpiredOneWorks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake()
		f.expiry = map[string]time.Time{"app": time.Now().Add(time.Second)}
		ac := start(t, f, "none")
		c := with(t, ac, "app")
		want(t, c, "app/a", "read write")
		want(t, c, "doc/a", "read")
		ac.accessors.put(c.id, "accessor of the expired token")
		time.Sleep(time.Second)
		f.asked("app")
		if err := c.May(t.Context(), Read, "app/a"); err != error(errUnknownToken) || f.asked("app") > 0 {
			t.Errorf("a token that has just expired gets %v, or Consul was asked about it", err)
		}

		end := time.Now().Add(time.Minute)
		f.change(func() { f.tokens["app"], f.expiry["app"] = map[string]Permission{"doc/": Write}, end })
		time.Sleep(unknownTokenTTL)
		want(t, c, "doc/a", "read write")
		if err := c.May(t.Context(), Read, "app/a"); err == nil {
			t.Error("the new token has the permissions of the expired one")
		}
		wantAccessor(t, ac, "app", "accessor of app")

		f.change(func() { f.down = errors.New("connection refused") })
		time.Sleep(time.Until(end) - time.Second)
		want(t, c, "doc/a", "read write")
		time.Sleep(time.Until(end))
		if err := c.May(t.Context(), Read, "doc/a"); err != error(errUnknownToken) {
			t.Errorf("after its own expiry time, the new token gets %v", err)
		}
	})
}
