package server

import (
	"context"

	"github.com/hashicorp/consul/api"

	"ringkv/gateway/auth/mtls"
)

// certificatesMeta marks the registration of a gateway whose /status reports on certificates.
const certificatesMeta = "certificates"

// peerCertificates returns the reports on the certificates of the other gateways, by ID. A gateway that doesn't answer
// is left out: its own metrics still have the expiry time.
func (g *gateway) peerCertificates(ctx context.Context) map[string][]mtls.Expiry {
	type peerStatus struct {
		ID           string        `json:"id"`
		Certificates []mtls.Expiry `json:"certificates"`
	}
	answers, _ := askPeers(ctx, g, false, func(ctx context.Context, peer *api.AgentService) (s peerStatus, err error) {
		if peer.Meta[certificatesMeta] != "" {
			err = g.getFromPeer(ctx, peer, "/status", &s)
		}
		return s, err
	})
	reports := map[string][]mtls.Expiry{}
	for _, s := range answers {
		if len(s.Certificates) > 0 {
			reports[s.ID] = s.Certificates
		}
	}
	return reports
}
