package membership

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"

	"github.com/hashicorp/consul/api"
)

// waitingForConsul says why Consul has given no usable answer yet, and what to do. trouble is the error of
// the last query, or nil while the first one runs. The advice comes first, since health checks clip the line.
func waitingForConsul(trouble error) string {
	_, unknownCA := errors.AsType[x509.UnknownAuthorityError](trouble)
	_, wrongName := errors.AsType[x509.HostnameError](trouble)
	_, invalid := errors.AsType[*tls.CertificateVerificationError](trouble)
	op, isOp := errors.AsType[*net.OpError](trouble)
	advice := "start it, or correct " + api.HTTPAddrEnvName
	switch {
	case trouble == nil:
		return "waiting for Consul: " + advice
	case unknownCA:
		advice = "its certificate isn't trusted. Name the file of its CA in " + api.HTTPCAFile
	case wrongName:
		advice = "its certificate is for another name. Use that name in " + api.HTTPAddrEnvName + ", or set " +
			api.HTTPTLSServerName + " to it"
	case invalid:
		advice = "its certificate isn't valid. Renew it, or check the clock"
	case isOp && op.Op == "remote error": // a TLS alert
		advice = "it refuses the TLS connection. If it wants a client certificate, name one in " +
			api.HTTPClientCert + " and " + api.HTTPClientKey
	case errors.Is(trouble, ErrNoServer):
		advice = "start its servers, or join the agent to them"
	}
	return fmt.Sprintf("waiting for Consul: %s (%v)", advice, trouble)
}
