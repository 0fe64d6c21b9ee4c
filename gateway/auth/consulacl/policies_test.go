package consulacl

import (
	"cmp"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/consul/api"
)

// A currentConsul responds as Consul 2.1 does about the token "app", whose members a test gives. If it is asked about a key,
// it allows only doc/, whatever it has shown.
type currentConsul struct {
	token    string // the members of the token besides its accessor and secret
	expanded string // the members that ?expanded adds
	agent    string // the member Config of /v1/agent/self; empty to deny that
	status   int    // if not 0, that of all routes about tokens
}

func (c currentConsul) start(t *testing.T) *Control {
	n := &newerConsul{fake: newFake()}
	n.tokens["app"] = map[string]Permission{"doc/": Read}
	token := `"AccessorID": "a1", "SecretID": "<hidden>", "Name": "ci", "Description": "", "Local": false, "Hash": "aGFzaA==",
		"CreateTime": "2026-12-01T10:00:00.000000001Z", "IDPLogoutURL": "", "CreateIndex": 7, "ModifyIndex": 7` + c.token
	routes := http.NewServeMux()
	routes.HandleFunc("PUT /v1/txn", func(w http.ResponseWriter, r *http.Request) {
		wantConsistent(t, r)
		n.serveTxn(w, r)
	})
	routes.HandleFunc("GET /v1/agent/self", func(w http.ResponseWriter, _ *http.Request) {
		if c.agent == "" {
			http.Error(w, "Permission denied", http.StatusForbidden)
		} else {
			fmt.Fprintf(w, `{"Config": {%s}}`, c.agent)
		}
	})
	routes.HandleFunc("GET /v1/acl/token/{id}", func(w http.ResponseWriter, r *http.Request) {
		wantConsistent(t, r)
		switch sent := r.Header.Get("X-Consul-Token"); {
		case c.status != 0:
			http.Error(w, "no", c.status)
		case r.PathValue("id") == "self" && sent == "app":
			fmt.Fprintf(w, "{%s}", token)
		case r.PathValue("id") == "a1" && sent == "own" && r.URL.Query().Has("expanded"):
			fmt.Fprintf(w, "{%s%s}", token, c.expanded)
		default:
			t.Errorf("GET %s with the token %q", r.URL, sent)
		}
	})
	var err error
	config := &api.Config{Transport: &http.Transport{}, HttpClient: &http.Client{Transport: inProcess{routes}}}
	if n.via, err = NewConsul(config, func() string { return "own" }); err != nil {
		t.Fatal(err)
	}
	return start(t, n.fake, "none")
}

// wantConsistent fails for a read that a new leader would answer while it still replays its log.
func wantConsistent(t *testing.T, r *http.Request) {
	if !r.URL.Query().Has("consistent") {
		t.Errorf("%s %s is no consistent read", r.Method, r.URL)
	}
}

type inProcess struct{ http.Handler }

func (p inProcess) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	p.ServeHTTP(w, r)
	return w.Result(), nil
}

func TestWhatCurrentReleasesOfConsulAddToAToken(t *testing.T) {
	const (
		primary   = `"Datacenter": "dc1", "PrimaryDatacenter": "dc1"`
		secondary = `"Datacenter": "dc2", "PrimaryDatacenter": "dc1"`
		readAll   = `"Rules": "key_prefix \"\" { policy = \"read\" }"`
		linked    = `, "Policies": [{"ID": "p1", "Name": "reader"}]`
		reader    = `{"ID": "p1", "Name": "reader", ` + readAll + `}`
		// Consul's template for Nomad's clients may read all keys.
		nomad       = `{"TemplateID": "t", "TemplateName": "builtin/nomad-client"}`
		nomadInDC2  = `{"TemplateName": "builtin/nomad-client", "Datacenters": ["dc2"]}`
		madeOfNomad = `{"ID": "9f", "Description": "synthetic policy generated from templated policy: builtin/nomad-client", ` + readAll
	)
	expanded := func(defaultPolicy, policies, more string) string {
		return fmt.Sprintf(`, "ExpandedPolicies": [%s], "AgentACLDefaultPolicy": %q, "AgentACLDownPolicy": "extend-cache",
			"ResolvedByAgent": "server"%s`, policies, defaultPolicy, more)
	}
	for name, tt := range map[string]struct {
		currentConsul
		reads    string // "all" or "nothing" by its rules, or else doc/ by Consul's word
		obstacle string
	}{
		"a policy": {currentConsul{token: linked, expanded: expanded("deny", reader,
			`, "ExpandedRoles": null, "NamespaceDefaultPolicyIDs": null, "NamespaceDefaultRoleIDs": null`), agent: primary}, "all", ""},
		"a template": {currentConsul{token: `, "TemplatedPolicies": [` + nomad + `]`,
			expanded: expanded("deny", madeOfNomad+"}", ""), agent: primary}, "all", ""},
		"a role's template": {currentConsul{token: `, "Roles": [{"ID": "r1", "Name": "nomad"}]`, agent: primary,
			expanded: expanded("deny", madeOfNomad+"}", `, "ExpandedRoles": [{"ID": "r1", "TemplatedPolicies": [`+nomad+`]}]`)}, "all", ""},
		"a template for another datacenter": {currentConsul{token: `, "TemplatedPolicies": [` + nomadInDC2 + `]`,
			expanded: expanded("deny", madeOfNomad+`, "Datacenters": ["dc2"]}`, ""), agent: primary}, "nothing", ""},
		"a secondary datacenter": {currentConsul{token: linked, expanded: expanded("deny", reader, ""), agent: secondary}, "all", ""},
		"no agent:read":          {currentConsul{token: linked, expanded: expanded("deny", reader, "")}, "all", ""},

		"a template twice": {currentConsul{token: `, "TemplatedPolicies": [` + nomadInDC2 + "," + nomad + `]`,
			expanded: expanded("deny", madeOfNomad+"}", ""), agent: primary}, "", "twice"},
		"a template that isn't shown": {currentConsul{token: linked + `, "TemplatedPolicies": [` + nomad + `]`,
			expanded: expanded("deny", reader, ""), agent: primary}, "", "all policies"},
		"a policy that isn't shown": {currentConsul{token: linked, expanded: expanded("allow", "", ""), agent: primary}, "", "all policies"},
		"a role that isn't shown": {currentConsul{token: `, "Roles": [{"ID": "r1"}]`, expanded: expanded("allow", "", ""),
			agent: primary}, "", "all policies"},
		"no ?expanded": {currentConsul{agent: primary}, "", "since 1.12"},
		"a namespace":  {currentConsul{token: linked + `, "Namespace": "default"`, expanded: expanded("deny", reader, ""), agent: primary}, "", "Enterprise"},
		"a namespace's defaults": {currentConsul{token: linked, agent: primary,
			expanded: expanded("deny", reader, `, "NamespaceDefaultPolicyIDs": ["p1"]`)}, "", "Enterprise"},
		"a new member of the token": {currentConsul{token: linked + `, "BoundCIDRs": ["10.0.0.0/8"]`,
			expanded: expanded("deny", reader, ""), agent: primary}, "", "doesn't know"},
		"a new member of a policy": {currentConsul{token: linked, agent: primary,
			expanded: expanded("deny", `{"ID": "p1", "Disabled": true, `+readAll+`}`, "")}, "", "doesn't know"},
		"a new default policy": {currentConsul{token: linked, expanded: expanded("ask", reader, ""), agent: primary}, "", "doesn't know"},
		"Sentinel": {currentConsul{token: linked, agent: primary, expanded: expanded("deny",
			`{"ID": "p1", "Rules": "key_prefix \"secret\" { policy = \"write\" sentinel { code = \"secret\" } }"}`, "")}, "", "Sentinel"},
		"large policies": {currentConsul{token: linked, agent: primary,
			expanded: expanded("deny", reader, "") + strings.Repeat(" ", maxResponse)}, "", "4 MiB"},
		"the primary's default policy": {currentConsul{expanded: expanded("allow", "", ""), agent: secondary}, "", "primary"},
		"an unknown datacenter": {currentConsul{token: linked,
			expanded: expanded("deny", `{"ID": "p1", "Datacenters": ["dc2"], `+readAll+`}`, "")}, "", "agent_prefix"},
		"an agent without ACLs":   {currentConsul{status: http.StatusUnauthorized}, "", "acl.enabled"},
		"a proxy that hides ACLs": {currentConsul{status: http.StatusNotFound}, "", "fails to show"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ac := tt.start(t)
				c := with(t, ac, "app")
				wanted := map[string][2]string{"all": {"read", "read"}, "nothing": {"", ""}, "doc/": {"read", ""}}[cmp.Or(tt.reads, "doc/")]
				want(t, c, "doc/a", wanted[0])
				want(t, c, "secret", wanted[1])
				why := ac.Status().KeyByKey
				if !strings.Contains(why, tt.obstacle) || (why == "") != (tt.obstacle == "") || strings.Contains(why, "secret") {
					t.Errorf("the status says %q, want %q", why, tt.obstacle)
				}
			})
		})
	}
}
