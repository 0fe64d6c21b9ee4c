package httpapi

import (
	"errors"
	"net/http"
	"strings"

	"ringkv/gateway/access"
)

// Keys are routes for the keys behind prefix. To read a key, a client needs key:read on it. All
// else needs key:write.
func (r *Router) Keys(prefix string) Routes {
	return r.With(func(_ http.ResponseWriter, req *http.Request) error {
		client, err := r.Client(req)
		if err == nil && client.Free() {
			return nil
		}
		key, bad := PathKey(req, prefix)
		if bad != nil {
			return err // the handler has more to say about the key
		}
		permission := access.Write
		if req.Method == http.MethodGet || req.Method == http.MethodHead {
			permission = access.Read
		}
		if err == nil {
			err = client.May(req.Context(), permission, key)
		}
		return about(key, err)
	})
}

// Operators are routes for those who may change the cluster itself.
func (r *Router) Operators() Routes {
	return r.With(func(_ http.ResponseWriter, req *http.Request) error {
		client, err := r.Client(req)
		if err == nil {
			err = client.Valid(req.Context())
		}
		if err != nil || client.Free() {
			return err
		}
		key := r.Access.Placement
		if err = client.May(req.Context(), access.Write, key); errors.Is(err, access.ErrDenied) {
			return newProblem(Forbidden, "this is for operators: it needs a Consul token with key:write "+
				"on "+key+". kvnode sends the one in CONSUL_HTTP_TOKEN")
		}
		return err
	})
}

// about returns err with the key that it is about.
func about(key string, err error) error {
	if err == nil {
		return nil
	}
	p := *ProblemOf(err)
	p.Key = key
	return &p
}

// Client returns who sent a request. Handlers ask it for rights if the path alone doesn't name the
// key.
func (r *Router) Client(req *http.Request) (access.Client, error) {
	if r.Access == nil {
		return access.Client{}, nil
	}
	from := access.Request{Token: tokenOf(req)}
	if r.Access.Trust.On() {
		from.Trusted, from.Doubt = r.trusts(req)
		from.Plain = r.HTTPS && !OverTLS(req) && isOutside(req)
	}
	return r.Access.Client(req.Context(), from)
}

// trusts reports whether a request is from somebody who needs no token. If its address says so, and
// something else speaks against it, that is the doubt.
func (r *Router) trusts(req *http.Request) (sure bool, doubt string) {
	switch {
	case !r.Access.Trust.Has(req.RemoteAddr):
		return false, ""
	case overLoopback(req) && !FromLoopback(req):
		return false, "This came through a proxy on the server's machine, or with HTTP/1.0 as from one"
	case mayBeBrowser(req) && !r.knows(hostOf(req.Host)):
		return false, "A web page may have sent this: it has Accept-Language, and the server doesn't " +
			"know the name in Host. Ask for its address, or start it with that name in -advertise"
	}
	return true, ""
}

// tokenOf returns the token of Consul that came with a request, empty for none. It looks where
// Consul does, in the same order.
func tokenOf(r *http.Request) string {
	if r.URL.RawQuery != "" {
		if token, _ := parameter(r, "token"); token != "" {
			return token
		}
	}
	return HeaderToken(r.Header)
}

// HeaderToken returns the token of Consul in the headers of a request, empty for none.
func HeaderToken(h http.Header) string {
	if token := h.Get("X-Consul-Token"); token != "" {
		return token
	}
	scheme, rest, _ := strings.Cut(h.Get("Authorization"), " ")
	if strings.EqualFold(scheme, "bearer") {
		for word := range strings.FieldsSeq(rest) {
			return word
		}
	}
	return ""
}
