package httpapi

import (
	"context"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"ringkv/gateway/auth/consulacl"
	"ringkv/gateway/auth/consulacl/acltest"
	"ringkv/integration/harness/clustertest"
)

// A consulWithoutACLs allows everything to any token.
type consulWithoutACLs struct{ *acltest.Consul }

func (consulWithoutACLs) Ask(_ context.Context, _ string, questions []consulacl.Question) (consulacl.Answer, error) {
	return consulacl.Answer{Allowed: slices.Repeat([]bool{true}, len(questions))}, nil
}

func TestTheAdviceForAnUntrustedClientIsNotCut(t *testing.T) {
	consuls := map[string]consulacl.Consul{"-nodes": nil, "no ACLs": consulWithoutACLs{newConsul()}, "ACLs": newConsul()}
	for name, consul := range consuls {
		for _, trust := range []string{"auto", "loopback", "loopback" + strings.Repeat(",10.100.100.0/24", 30)} {
			r := newTestRouter(t, clustertest.NewStore(t), Limits{})
			r.Access = acltest.Start(t, trust+",10.0.0.7", consul)
			for _, tt := range []struct{ from, header, advice string }{
				{"127.0.0.1:1", "X-Forwarded-For", "-trust any"},
				{"10.0.0.7:1", "Accept-Language", "-host-names"},
				{"192.0.2.1:1", "Accept", "10.0.0.0/8"},
			} {
				req := httptest.NewRequest("GET", "/kv/a", nil)
				req.RemoteAddr = tt.from
				req.Header.Set(tt.header, "x")
				client, err := r.Client(req)
				if name == "ACLs" && err == nil {
					tt.advice, err = "CONSUL_HTTP_TOKEN", client.LacksAll(consulacl.Write, strings.Repeat("folder/", 20))
				}
				if err == nil {
					t.Errorf("%s, -trust %.20s, %s: the client is served", name, trust, tt.header)
				} else if detail := ProblemOf(err).Detail; len(detail) > maxDetail || !strings.Contains(detail, tt.advice) {
					t.Errorf("%s, -trust %.20s, %s: want %q within %d bytes: %s", name, trust, tt.header, tt.advice, maxDetail, detail)
				}
			}
		}
	}
}
