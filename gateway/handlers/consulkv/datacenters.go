package consulkv

import (
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"strings"

	"ringkv/gateway/httpapi"
)

// Datacenters has the URL of the gateways of each datacenter, by Consul's name for it.
type Datacenters map[string]*url.URL

// datacenterName matches the names that Consul gives to datacenters. It converts them to lower case.
var datacenterName = regexp.MustCompile(`^[a-z0-9_-]+$`)

// ParseDatacenters parses entries such as dc2=https://gw.dc2:8001. Its errors repeat no URL, since
// that may have a password.
func ParseDatacenters(entries []string) (Datacenters, error) {
	all := Datacenters{}
	for i, entry := range entries {
		name, address, _ := strings.Cut(entry, "=")
		u, err := url.Parse(strings.TrimRight(address, "/"))
		switch {
		case !datacenterName.MatchString(name):
			return nil, fmt.Errorf("entry %d: want NAME=URL, such as dc2=https://gw.dc2:8001, with a name "+
				"of lower-case letters, digits, - and _", i+1)
		case all[name] != nil:
			return nil, fmt.Errorf("%s is there twice: name one URL that leads to all its gateways", name)
		case err != nil || !isHTTP(u):
			return nil, fmt.Errorf("%s needs the URL of its gateways, as in %[1]s=https://gw.%[1]s:8001", name)
		case u.User != nil || strings.ContainsAny(address, "?#"):
			return nil, fmt.Errorf("the URL of %s is sent to clients: leave out user, query and fragment", name)
		}
		all[name] = u
	}
	return all, nil
}

// isHTTP reports whether an HTTP client could connect to u.
func isHTTP(u *url.URL) bool {
	port, err := strconv.ParseUint(u.Port(), 10, 16)
	return (u.Scheme == "http" || u.Scheme == "https") && u.Hostname() != "" &&
		(u.Port() == "" || (err == nil && port > 0))
}

// redirectToDatacenter answers a request for another of the Datacenters with 307, and then returns
// httpapi.OK. It returns nil for all other requests.
//
// Call it before authentication and Migration: only the other datacenter knows its tokens, and which
// folders it has adopted. Proxying would have it trust every client by this gateway's address.
func (s *server) redirectToDatacenter(w http.ResponseWriter, r *http.Request, q *query) error {
	asked := q.datacenter()
	to := s.Datacenters[asked]
	if to == nil || s.Datacenter == nil {
		return nil
	}
	switch own := s.Datacenter(); {
	case own == asked:
		return nil
	case own == "": // the list may include this gateway's datacenter
		return errOwnDatacenterUnknown
	case to.Path == "" && strings.EqualFold(to.Host, r.Host):
		return status500(httpapi.BadRequest, fmt.Sprintf("No path to datacenter: -datacenters has %s for %s, "+
			"but that is a gateway of %s. Correct the flag", to, asked, own))
	case to.Scheme == "http" && httpapi.OverTLS(r):
		return status500(httpapi.BadRequest, fmt.Sprintf("No path to datacenter: a redirect to %s would "+
			"expose this HTTPS request and its token. Give %s an https:// URL in -datacenters", to, asked))
	}
	w.Header().Set("Location", to.String()+httpapi.Base(r.Context())+r.URL.RequestURI())
	// Unlike http.Redirect, this also reaches a client that is still sending a large value.
	httpapi.FailText(w, r, http.StatusTemporaryRedirect,
		fmt.Sprintf("%s is at %s: follow the redirect, as curl does with -L\n", asked, to))
	return httpapi.OK
}
