package consulacl

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

// outages are the ways in which Consul stops answering.
var outages = map[string]func(*fake){
	"it refuses": func(f *fake) { f.down = errors.New("connection refused") },
	"it hangs":   func(f *fake) { f.took = time.Hour },
}

func inOutages(t *testing.T, test func(t *testing.T, f *fake, begin func())) {
	for name, outage := range outages {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFake()
				test(t, f, func() { f.change(func() { outage(f) }) })
			})
		})
	}
}

// The gateway can't know that the token was deleted, since nobody has used it since.
func TestOldRightsDoNotComeBackInAnOutage(t *testing.T) {
	for _, age := range []time.Duration{maxStaleAge, 5 * time.Minute, 15 * time.Minute} {
		t.Run(fmt.Sprint(age), func(t *testing.T) {
			inOutages(t, func(t *testing.T, f *fake, begin func()) {
				c := with(t, start(t, f, "none"), "app")
				want(t, c, "app/a", "read write")
				f.change(func() { delete(f.tokens, "app") })
				time.Sleep(age)
				begin()
				for range 100 { // before and after the outage is noticed
					want(t, c, "app/a", "not known")
					time.Sleep(time.Second)
				}
			})
		})
	}
}

// A token that is in use elsewhere doesn't keep a right that its policy has lost.
func TestEachRightIsConfirmedByItself(t *testing.T) {
	inOutages(t, func(t *testing.T, f *fake, begin func()) {
		c := with(t, start(t, f, "none"), "app")
		want(t, c, "app/a", "read write")
		f.change(func() { f.tokens["app"] = map[string]Permission{"doc/": Read} })
		time.Sleep(5 * time.Minute)
		want(t, c, "doc/a", "read")
		begin()
		time.Sleep(time.Hour)
		want(t, c, "doc/a", "read")
		want(t, c, "app/a", "not known")
	})
}

// The worst case: the last renewal is as old as it gets, and the outage is noticed late.
func TestRightsInUseOutlastAnOutage(t *testing.T) {
	for phase := time.Duration(0); phase <= probeInterval; phase += 10 * time.Second {
		inOutages(t, func(t *testing.T, f *fake, begin func()) {
			c := with(t, start(t, f, "none"), "app")
			time.Sleep(phase)
			want(t, c, "app/a", "read write")
			time.Sleep(decisionTTL - time.Second)
			begin()
			time.Sleep(15 * time.Minute)
			want(t, c, "app/a", "read write")
		})
	}
}

func TestNoTokenOutlastsItsExpiry(t *testing.T) {
	for _, life := range []time.Duration{10 * time.Second, 10 * time.Minute} { // cached, and not
		inOutages(t, func(t *testing.T, f *fake, begin func()) {
			end := time.Now().Add(life)
			f.expiry = map[string]time.Time{"app": end}
			c := with(t, start(t, f, "none"), "app")
			want(t, c, "app/a", "read write")
			begin()
			time.Sleep(time.Until(end) - time.Second)
			want(t, c, "app/a", "read write")
			time.Sleep(time.Until(end))
			if err := c.May(t.Context(), Read, "app/a"); err != error(errUnknownToken) {
				t.Errorf("a token that has expired gets %v", err)
			}
		})
	}
}

func TestAnExpiredTokenStaysRejectedThroughAnOutage(t *testing.T) {
	inOutages(t, func(t *testing.T, f *fake, begin func()) {
		f.expiry = map[string]time.Time{"app": time.Now().Add(time.Second)}
		c := with(t, start(t, f, "none"), "app")
		want(t, c, "app/a", "read write")
		time.Sleep(time.Second + unknownTokenTTL)
		begin()
		for range 30 { // before and after the outage is noticed
			if err := c.May(t.Context(), Read, "app/a"); err != error(errUnknownToken) {
				t.Fatalf("a token that has expired gets %v", err)
			}
			time.Sleep(10 * time.Second)
		}
	})
}

func TestAnExpiredTokenStaysRejectedIfConsulsClockIsBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake()
		f.expiry, f.lag = map[string]time.Time{"app": time.Now().Add(time.Second)}, time.Hour
		c := with(t, start(t, f, "none"), "app")
		want(t, c, "app/a", "read write")
		for range 3 {
			time.Sleep(time.Second + unknownTokenTTL)
			if err := c.May(t.Context(), Read, "app/a"); err != error(errUnknownToken) {
				t.Fatalf("a token that has expired gets %v", err)
			}
		}
	})
}

func TestATokenOfUnknownExpiryWorksOnlyWithConsul(t *testing.T) {
	inOutages(t, func(t *testing.T, f *fake, begin func()) {
		f.vague = errors.New("502 from a proxy")
		c := with(t, start(t, f, "none"), "app")
		want(t, c, "app/a", "read write")
		begin()
		time.Sleep(decisionTTL)
		want(t, c, "app/a", "not known")
	})
}
