package client

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"

	"github.com/hashicorp/consul/api"
)

// unreachable explains why a request got no answer.
func (c *Client) unreachable(err error, mayHaveWritten bool) error {
	_, wrongName := errors.AsType[x509.HostnameError](err)
	invalid, isInvalid := errors.AsType[x509.CertificateInvalidError](err)
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	_, notTLS := errors.AsType[tls.RecordHeaderError](err)
	op, isOp := errors.AsType[*net.OpError](err)
	f, format := &Failure{NoEffect: !mayHaveWritten}, ""
	switch {
	case wrongName:
		format = "the certificate of %s is for another name: ask for the gateway by that name, or set " +
			c.names.of(api.HTTPTLSServerName) + " to it"
	case isInvalid && invalid.Reason == x509.Expired:
		format = "the certificate of %s has expired, or isn't valid yet: renew it, or check the clock"
	case untrusted:
		format = "the certificate of %s isn't trusted here: name the file of its CA in " + c.names.of(api.HTTPCAFile)
	case notTLS || errors.Is(err, http.ErrSchemeMismatch):
		format = "%s doesn't speak TLS: start it with -tls-cert-file, or ask without https:// and " +
			c.names.of(api.HTTPSSLEnvName)
	case isOp && op.Op == "remote error": // a TLS alert
		format = "%s rejects the TLS connection. If it wants a client certificate, name one in " +
			c.names.of(api.HTTPClientCert) + " and " + c.names.of(api.HTTPClientKey)
		f.Transient = c.reached.Load()
	default:
		format = "no gateway responds at %s: start it, or name another one with " + c.names.address()
		f.Transient, f.NoGateway = c.reached.Load(), true
	}
	f.Detail = fmt.Sprintf(format+" (%v)", c.hosts(), errors.Unwrap(err))
	return f
}
