// Package openapi serves /openapi.json, the OpenAPI description of a gateway's own routes. Its source is openapi.yaml,
// which is written by hand. TestResponsesMatchOpenAPI in integration/processes fails for a route or a field that it lacks.
package openapi

import (
	_ "embed"
	"encoding/json"
	"net/http"
	"sync"

	"go.yaml.in/yaml/v3"

	"ringkv/gateway/httpapi"
)

//go:embed openapi.yaml
var source []byte

// Mount adds the route to r. The document says nothing of the cluster but its version, so it needs no token.
func Mount(r *httpapi.Router, version string) {
	document := sync.OnceValues(func() ([]byte, error) { return asJSON(version) })
	r.Open.Get("/openapi.json", func(w http.ResponseWriter, _ *http.Request) error {
		body, err := document()
		if err != nil {
			return err
		}
		return httpapi.RawJSON(w, http.StatusOK, body)
	})
}

func asJSON(version string) ([]byte, error) {
	var document struct {
		OpenAPI    string         `json:"openapi"`
		Info       map[string]any `json:"info"`
		Servers    any            `json:"servers"`
		Security   any            `json:"security"`
		Paths      any            `json:"paths"`
		Components any            `json:"components"`
	}
	if err := yaml.Unmarshal(source, &document); err != nil {
		return nil, err
	}
	document.Info["version"] = version
	return json.MarshalIndent(document, "", "  ")
}
