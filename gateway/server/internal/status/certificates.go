package status

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode"

	"ringkv/gateway/auth/mtls"
	"ringkv/gateway/monitor/diagnosis"
	"ringkv/hashring/base/humantext"
)

const (
	// peerCertificatesTTL is how long the other gateways' reports are reused. A cluster may have very many gateways.
	peerCertificatesTTL = 30 * time.Second
	maxNamedPrograms    = 5 // in one line of the status
)

// certificates has the reports on certificates by program, such as "node n1".
type certificates map[string][]mtls.Expiry

// gatewayCertificates returns the reports of this gateway, and of the others that answer in time.
func (o *overview) gatewayCertificates(ctx context.Context) certificates {
	peers := o.peerCertificates.Get(ctx, struct{}{}, func(ctx context.Context, _ certificates) certificates {
		ctx, cancel := context.WithTimeout(ctx, nodeQueryTimeout)
		defer cancel()
		return o.PeerCertificates(ctx)
	})
	all := certificates{"gateway " + o.ID: o.Certificates()}
	for id, reports := range peers {
		all["gateway "+id] = reports
	}
	return all
}

// todos returns a line for each kind of certificate that is expiring or has expired. They don't change the status's
// Level, which is about copies of keys.
func (c certificates) todos(now time.Time) (todos []diagnosis.Todo) {
	type kind struct {
		use             mtls.Use
		issuer, expired bool
	}
	var kinds []kind
	programs, earliest := map[kind][]string{}, map[kind]time.Time{}
	for _, program := range slices.Sorted(maps.Keys(c)) {
		for _, r := range c[program] {
			if !r.Expiring {
				continue
			}
			k, at := kind{use: r.Use, expired: r.Expires.Before(now)}, r.Expires
			if onlyLeafExpired := k.expired && r.IssuerExpires.After(now); !r.IssuerExpires.IsZero() && !onlyLeafExpired {
				k.issuer, at = true, r.IssuerExpires
			}
			if programs[k] == nil {
				kinds = append(kinds, k)
			}
			if programs[k] == nil || at.Before(earliest[k]) {
				earliest[k] = at
			}
			programs[k] = append(programs[k], program)
		}
	}
	for _, k := range kinds {
		what, setting := "the HTTPS certificate", "-tls-cert-file"
		if k.use == mtls.UseConsul {
			what, setting = "the Consul client certificate", "CONSUL_CLIENT_CERT"
		}
		do := "renew the certificate in " + setting
		if k.issuer {
			what, do = "a CA certificate in the chain of "+what, "replace the whole chain in "+setting
		}
		verb := "expires"
		if k.expired {
			verb = "expired"
		}
		who, when := programs[k], earliest[k].UTC().Format("2006-01-02 15:04 UTC")
		named := humantext.FirstFew(who, maxNamedPrograms)
		if len(who) > 1 {
			verb += ", the first"
		}
		todos = append(todos, diagnosis.Todo{Do: do + ". That needs no restart",
			Trouble: fmt.Sprintf("%s of %s %s on %s", what, strings.Map(keepPrintable, named), verb, when)})
	}
	return todos
}

// keepPrintable drops the characters of another program's ID that aren't fit for a terminal.
func keepPrintable(r rune) rune {
	if !unicode.IsPrint(r) {
		return -1
	}
	return r
}
