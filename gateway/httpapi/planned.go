package httpapi

import (
	"net/http"

	"ringkv/gateway/auth/authz"
)

// A Read says which keys a request reads once.
type Read struct {
	Name      string
	IsPrefix  bool
	OneLevel  bool // the keys in subfolders of the prefix are left out
	NamesOnly bool
}

// StoreFor returns the store from which a request reads. That is stored, unless a rollout has reached the request's machine.
func (r *Router) StoreFor(req *http.Request, stored *authz.Reader, read Read) (*authz.Reader, error) {
	if r.AsMachine == nil {
		return stored, nil
	}
	return r.AsMachine(req, stored, read)
}
