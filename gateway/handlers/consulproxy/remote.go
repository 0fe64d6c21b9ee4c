package consulproxy

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"ringkv/gateway/handlers/consulapi"
	"ringkv/gateway/httpapi"
)

// This file has what remote clients may ask of Consul: what locks need, and what clients of the KV store read at their
// start or in a health check. Consul decides by the client's own token what the response shows: see rewrite.

const (
	sessionPath = "/v1/session/"
	selfPath    = "/v1/agent/self"

	// Remote clients have permits of their own, so that they can't crowd out local ones. Lists, which a client
	// can read slowly, have maxRemoteQueries, and so have blocking queries. The other calls have maxSessionCalls,
	// so that neither can keep a session from being renewed.
	maxRemoteQueries = 16
	maxSessionCalls  = 16
	// maxRemoteBody bounds a remote request's body, which is read before the request takes a permit.
	maxRemoteBody = 16 << 10
	// maxSelf bounds the agent's description of itself.
	maxSelf = 4 << 20
)

// startupReads are the paths that clients of the KV store read besides selfPath, although they use only keys.
// The gateway itself answers /v1/status/leader.
var startupReads = []string{
	"/v1/catalog/services",    // the health check of Spring Cloud Consul
	"/v1/catalog/datacenters", // orchestrator, before it writes its keys to each datacenter
	"/v1/status/peers",        // Ligato's cn-infra, when it connects
}

// isOpenToRemote reports whether remote clients may send a request.
func isOpenToRemote(r *http.Request) bool {
	return isForLocks(r) || (r.Method == http.MethodGet && slices.Contains(startupReads, r.URL.EscapedPath()))
}

// remoteKey marks the context of a remote request that admitRemote has let in.
type remoteKey struct{}

func isAdmittedRemote(r *http.Request) bool { return r.Context().Value(remoteKey{}) != nil }

// isForLocks reports whether a request is one of those that locks need. Its path must be clean
// and free of escapes, so that no agent can take it for another one.
func isForLocks(r *http.Request) bool {
	path := r.URL.EscapedPath()
	return !strings.Contains(path, "%") && path == httpapi.CleanPath(path) &&
		(strings.HasPrefix(path, sessionPath) || (path == selfPath && r.Method == http.MethodGet))
}

// isSessionList reports whether a request for locks may get a large response.
func isSessionList(r *http.Request) bool {
	return strings.HasPrefix(r.URL.Path, sessionPath+"list") || strings.HasPrefix(r.URL.Path, sessionPath+"node")
}

// admitRemote authenticates a remote client as for keys, and then has consul serve it. What the
// client's token may do there is for Consul to say.
func admitRemote(router *httpapi.Router, consul http.Handler, w http.ResponseWriter,
	r *http.Request) error {
	// Sessions are Consul's, so they must not expire while ringkv's keys are being restored.
	_, err := router.ValidClient(r.WithContext(httpapi.WhileClosed(r.Context())))
	var query url.Values
	if err == nil {
		query, err = safeQuery(r)
	}
	if err != nil {
		problem := httpapi.ProblemOf(err)
		// Consul's clients retry on 500, and not on 503.
		refuse(w, r, min(problem.Outcome.Status, http.StatusInternalServerError), problem.Detail)
		return problem.Outcome
	}
	admitted := r.Clone(context.WithValue(r.Context(), remoteKey{}, true))
	admitted.URL.RawQuery = query.Encode()
	consul.ServeHTTP(w, admitted)
	return nil
}

// safeQuery returns the parameters with which a remote request may reach Consul. A list with any other parameter is
// refused, since it might have other entries without it. In a session call, Consul ignores all others. So they are left
// out there, and no lock is lost over a parameter that a library adds to each request.
func safeQuery(r *http.Request) (url.Values, error) {
	isList := !isSessionCall(r)
	query, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil && isList {
		return nil, httpapi.BadRequest.WithDetail(fmt.Sprintf("the query can't be parsed: %v. Percent-encode its values", err))
	}
	for name, values := range query {
		if consulapi.IsSafeParameter(name) {
			continue
		}
		isEmptyFilter := name == "filter" && slices.Equal(values, []string{""})
		if isList && !isEmptyFilter {
			return nil, httpapi.Forbidden.WithDetail(fmt.Sprintf("a gateway doesn't pass the parameter %.64q of a remote "+
				"client on to Consul, since it could reveal what ACLs hide: leave it out, or ask a Consul agent", name))
		}
		query.Del(name)
	}
	return query, nil
}

// trimForRemote takes out of Consul's response what a remote client must not learn.
func trimForRemote(resp *http.Response) error {
	r := resp.Request
	if !isAdmittedRemote(r) {
		return nil
	}
	consulapi.MaskFiltered(r, resp.Header)
	// A name in the path works like a filter: the header would say that this hidden node or session exists.
	if strings.Contains(r.URL.Path, sessionPath+"node/") || strings.Contains(r.URL.Path, sessionPath+"info/") {
		resp.Header.Del(consulapi.FilteredHeader)
	}
	return trimSelf(resp)
}

// trimSelf cuts the agent's description of itself down for remote clients. consul lock reads the node's name, and
// Terraform's provider and consul-replicate the datacenter. The rest is the agent's configuration.
func trimSelf(resp *http.Response) error {
	if !strings.HasSuffix(resp.Request.URL.Path, selfPath) || resp.StatusCode != http.StatusOK {
		return nil
	}
	var self struct {
		Config struct{ NodeName, Datacenter string }
	}
	err := json.NewDecoder(io.LimitReader(resp.Body, maxSelf)).Decode(&self)
	if err = errors.Join(err, resp.Body.Close()); err != nil {
		return fmt.Errorf("read its response to %s: %w", selfPath, err)
	}
	body, err := json.Marshal(self)
	resp.Body, resp.ContentLength = io.NopCloser(bytes.NewReader(body)), int64(len(body))
	resp.Header = http.Header{"Content-Type": {"application/json"},
		"Content-Length": {strconv.Itoa(len(body))}}
	return err
}
