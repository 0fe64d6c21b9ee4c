package mtls

import (
	"crypto/x509"
	"time"
)

// This file decides when a TLS certificate is overdue for renewal. The log, the metrics, the alerts and the status
// all follow this one rule.

// A Use is what a program needs a certificate for.
type Use string

// The uses.
const (
	UseHTTPS  Use = "https"  // the server certificate in -tls-cert-file
	UseConsul Use = "consul" // the client certificate in CONSUL_CLIENT_CERT
)

// An Expiry describes the certificate chain that a program has for one Use. It is part of /status.
type Expiry struct {
	Use     Use       `json:"use"`
	Expires time.Time `json:"expires"` // the earliest expiry time in the chain
	// Expiring says that a certificate of the chain has expired, or is overdue for renewal.
	Expiring bool `json:"expiring"`
	// IssuerExpires is set if such a certificate is not the leaf. Renewing only the leaf doesn't help then.
	IssuerExpires time.Time `json:"issuer_expires,omitzero"`
}

const (
	day = 24 * time.Hour
	// The warning begins when a fifteenth of the lifetime is left. Some tools renew only when a tenth is left, and the
	// warning comes later than that, so that it means that the renewal has failed.
	noticeDivisor = 15
	// maxNotice is enough to renew a long-lived certificate by hand.
	maxNotice = 21 * day
)

// ExpiryOf returns the report on a chain, which begins with its leaf.
func ExpiryOf(use Use, chain []*x509.Certificate, now time.Time) Expiry {
	r := Expiry{Use: use, Expires: chain[0].NotAfter}
	for i, cert := range chain {
		if cert.NotAfter.Before(r.Expires) {
			r.Expires = cert.NotAfter
		}
		if !IsOverdue(cert, now) {
			continue
		}
		r.Expiring = true
		if i > 0 && (r.IssuerExpires.IsZero() || cert.NotAfter.Before(r.IssuerExpires)) {
			r.IssuerExpires = cert.NotAfter
		}
	}
	return r
}

// IsOverdue reports whether a certificate has expired, or should have been renewed by now.
func IsOverdue(cert *x509.Certificate, now time.Time) bool {
	lifetime := cert.NotAfter.Sub(cert.NotBefore)
	notice := min(lifetime/noticeDivisor, maxNotice)
	return cert.NotAfter.Sub(now) <= notice
}
