package consulacl_test

import (
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/hashicorp/consul/api"
	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/auth/consulacl"
)

func TestLoginTokensHaveDistinctNames(t *testing.T) {
	const accessor = "1a2b3c4d-0000-4000-8000-000000000000"
	// The token is the rest of the response.
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.WriteString(w, `{"AccessorID":"`+accessor+`",`+r.Header.Get("X-Consul-Token")+`}`)
	}))
	defer server.Close()
	config := api.DefaultConfig()
	config.Address = server.URL
	consul, err := consulacl.NewConsul(config, func() string { return config.Token })
	if err != nil {
		t.Fatal(err)
	}
	control := consulacl.New(consulacl.Options{Consul: consul, Log: slog.New(slog.DiscardHandler),
		Metrics: prometheus.NewRegistry()})
	const login = `"AuthMethod":"ci","Description":"token created via login"`
	for _, tt := range []struct{ token, want string }{
		{login + `,"Roles":[{"Name":"team-b"},{"Name":"team-a"}]`, "1a2b3c4d team-a+team-b via ci"},
		{login + `,"ServiceIdentities":[{"ServiceName":"web"}],"Roles":[{"Name":"web"}]`, "1a2b3c4d web via ci"},
		{login + `,"ServiceIdentities":[{"ServiceName":"web"}]`, "1a2b3c4d web via ci"},
		{login + `,"NodeIdentities":[{"NodeName":"m1"}],"Policies":[{"Name":"app"}]`, "1a2b3c4d app+m1 via ci"},
		{login, "1a2b3c4d via ci"},
		{login + `,"Name":"jwt-ci-user17-9817263540918273645","Roles":[{"Name":"team-a"}]`,
			"1a2b3c4d jwt-ci-user17 team-a via ci"},
		{login + `,"Name":"user-4711000000-9817263540918273645"`, "1a2b3c4d user-4711000000 via ci"},
		{login + `,"Name":"user-17"`, "1a2b3c4d user-17 via ci"},
		{login + `,"TemplatedPolicies":[{"TemplateName":"builtin/service","TemplateVariables":{"Name":"web"}},` +
			`{"TemplateName":"builtin/dns"},{"TemplateName":"builtin/nomad-server","TemplateVariables":{}}]`,
			"1a2b3c4d builtin/dns+builtin/nomad-server+web via ci"},
		{`"Name":"deploy"`, "deploy"},
		{`"Name":"deploy","Description":"bot"`, "deploy bot"},
		{`"AuthMethod":"sso","Description":"token created via OIDC login"`, "1a2b3c4d via sso"},
		{`"AuthMethod":"k8s","Description":"token created via login: {\"pod\":\"a\"}"`, `1a2b3c4d via k8s {"pod":"a"}`},
		{`"AuthMethod":"ci","Description":"edited"`, "1a2b3c4d via ci edited"},
		{`"Description":"bot","Roles":[{"Name":"team-a"}]`, "bot"},
	} {
		id, got, err := control.Describe(t.Context(), tt.token)
		if id != accessor || got != tt.want || err != nil {
			t.Errorf("%s: %s, %q, %v, want %q", tt.token, id, got, err, tt.want)
		}
	}
}
