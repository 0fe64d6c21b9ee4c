package fakeconsul

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/hashicorp/consul/api"
)

// validateName returns the error of Consul 1.22 for the name of a key.
func validateName(name string) error {
	unescaped, err := url.PathUnescape(name)
	isEscaped := err == nil && unescaped != name
	switch {
	case slices.Contains(strings.Split(name, "/"), ".."), isEscaped && strings.Contains(unescaped, ".."):
		return errors.New("invalid key name, path traversal is not allowed")
	case strings.Trim(name, " ") != name, isEscaped && strings.Contains(unescaped, " "):
		return errors.New("invalid key name, leading/trailing spaces are not allowed")
	}
	return nil
}

// ValidatingTxns adds the rule of the versions after 1.22.3 to a stand-in, or to a proxy of a real Consul: one invalid
// name fails a whole transaction. The rule is that of hashicorp/consul#23185. No test compares it with such a Consul.
func ValidatingTxns(consul http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/txn" {
			body, err := io.ReadAll(r.Body)
			if err != nil {
				undecodable(err).write(w)
				return
			} else if err := validateTxn(body); err != nil {
				failure(http.StatusBadRequest, "Invalid key in transaction: %v", err).write(w)
				return
			}
			r.Body = io.NopCloser(bytes.NewReader(body))
		}
		consul.ServeHTTP(w, r)
	})
}

func validateTxn(body []byte) error {
	var ops api.TxnOps
	_ = json.Unmarshal(body, &ops) // the wrapped Consul reports a body that isn't valid
	for _, op := range ops {
		if op == nil || op.KV == nil {
			continue
		} else if op.KV.Key == "" || op.KV.Key[0] == '/' {
			return errors.New("invalid key name, must not be empty or begin with a '/'")
		} else if err := validateName(op.KV.Key); err != nil {
			return err
		}
	}
	return nil
}
