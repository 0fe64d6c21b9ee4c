package mtls

import (
	"crypto/x509"
	"testing"
	"time"
)

func TestOf(t *testing.T) {
	now := time.Now()
	cert := func(lifetime, left time.Duration) *x509.Certificate {
		return &x509.Certificate{NotBefore: now.Add(left - lifetime), NotAfter: now.Add(left)}
	}
	type chain = []*x509.Certificate
	const year = 365 * day
	for name, tt := range map[string]struct {
		chain            chain
		left, issuerLeft time.Duration
		expiring         bool
	}{
		"a year, early":          {chain: chain{cert(year, 22*day)}, left: 22 * day},
		"a year, late":           {chain: chain{cert(year, 20*day)}, left: 20 * day, expiring: true},
		"expired":                {chain: chain{cert(year, -day)}, left: -day, expiring: true},
		"ten years, early":       {chain: chain{cert(10*year, 22*day)}, left: 22 * day},
		"90 days, at renewal":    {chain: chain{cert(90*day, 15*day)}, left: 15 * day},
		"90 days, a week left":   {chain: chain{cert(90*day, 7*day)}, left: 7 * day},
		"90 days, not renewed":   {chain: chain{cert(90*day, 6*day)}, left: 6 * day, expiring: true},
		"72 hours, new":          {chain: chain{cert(3*day, 3*day)}, left: 3 * day},
		"24 hours, at renewal":   {chain: chain{cert(day, day/10)}, left: day / 10},
		"24 hours, not renewed":  {chain: chain{cert(day, time.Hour)}, left: time.Hour, expiring: true},
		"issuer ends first":      {chain: chain{cert(year, 99*day), cert(year, 50*day)}, left: 50 * day},
		"old issuer, short leaf": {chain{cert(day, day), cert(year, 9*day), cert(year, 10*day)}, day, 9 * day, true},
	} {
		want := Expiry{Use: UseHTTPS, Expires: now.Add(tt.left), Expiring: tt.expiring}
		if tt.issuerLeft != 0 {
			want.IssuerExpires = now.Add(tt.issuerLeft)
		}
		if got := ExpiryOf(UseHTTPS, tt.chain, now); got != want {
			t.Errorf("%s: %+v, want %+v", name, got, want)
		}
	}
}
