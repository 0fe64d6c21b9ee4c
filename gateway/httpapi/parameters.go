package httpapi

import (
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"ringkv/hashring/base/keyname"
)

// foreignParameters are names that mean something elsewhere in ringkv: as a parameter of another route, as a field of
// its JSON, or as a condition. They are in the form that foldName returns. A write refuses them, since their sender
// expects an effect. Parameters that only shape a read, such as ?raw and ?consistent, are not among them.
//
// The list is closed: a write with a name that it didn't have in a release must keep working, and gets a warning.
var foreignParameters = strings.Fields(`
	after changed compare cursor dryrun firstandlast folder future heartbeat here hold includedeleted includelocked
	includeshadowed includewritten key limit locks made mirror need nocopy node nootherkeys obstacles once orfounding plan prefix recursive
	replace since single skipconsul snapshot split to token ttl values wasshadowed
	check delete encoding expires session type value valuebase64 version
	ifabsent ifmatch ifnonematch ifversion`)

var withoutSeparators = strings.NewReplacer("-", "", "_", "")

// foldName returns the same text for all spellings of a name, such as dry-run, dry_run and dryRun.
func foldName(name string) string { return strings.ToLower(withoutSeparators.Replace(name)) }

// CheckWriteParameters refuses a write of one key if it has a parameter that the route would ignore, but that has a
// meaning elsewhere. takes are the parameters of the route behind prefix, besides token and key. Other parameters
// have always been accepted: warning names the first of them, and is for AddWarning.
func CheckWriteParameters(r *http.Request, prefix string, takes ...string) (warning string, err error) {
	if r.URL.RawQuery == "" { // the common case
		return "", nil
	}
	keyInQuery := HasKeyInQuery(r, prefix)
	for parameter := range strings.SplitSeq(r.URL.RawQuery, "&") { // url.ParseQuery would drop a malformed one
		name, _, _ := strings.Cut(parameter, "=")
		if decoded, err := url.QueryUnescape(name); err == nil {
			name = decoded
		}
		if name == "" || name == "token" || (name == "key" && keyInQuery) || slices.Contains(takes, name) {
			continue
		}
		switch folded := foldName(name); {
		case slices.Contains(consulOnly, folded):
			return "", errConsulOnly(folded)
		case slices.Contains(foreignParameters, folded):
			return "", BadRequest.WithDetail(fmt.Sprintf("this write has no parameter %+.40q, so nothing was written: %s",
				name, adviceOn(folded)))
		case warning == "":
			warning = fmt.Sprintf("the parameter %+.40q has no effect on this write", name)
		}
	}
	return warning, nil
}

// adviceOn returns what to do instead of sending one of the foreignParameters.
func adviceOn(folded string) string {
	switch folded {
	case "dryrun", "plan":
		return "to check a write without making it, send it to /apply/?dry-run"
	case "version", "ifversion", "ifmatch":
		return `to write only if the key has a version, send the header If-Match: "VERSION"`
	case "ifabsent", "ifnonematch":
		return "to write only if the key has no value, send the header If-None-Match: *"
	case "ttl", "expires":
		return "a key expires after a PUT with ?ttl=30s, in lower case"
	case "token":
		return "send the token as the header X-Consul-Token, or as ?token= in lower case"
	case "key":
		return "name the key either in the path, or as ?key= in lower case"
	case "value", "valuebase64", "encoding", "type":
		return "send the value itself as the body, and its type as the header Content-Type"
	case "prefix", "folder", "recursive":
		return "it changes one key. /apply/ changes several, and ringkv rm -r deletes a folder"
	}
	return "leave it out. /openapi.json has the parameters of each route"
}

// RefuseForeignParameters returns a check for a route that changes more than one key, or the cluster. Like
// CheckWriteParameters, it refuses a parameter that the route would ignore, but that has a meaning elsewhere. takes are
// the route's parameters, besides token. howToDryRun is the advice for a request that asks for a dry run.
func RefuseForeignParameters(howToDryRun string, takes ...string) Handler {
	return func(_ http.ResponseWriter, r *http.Request) error {
		query, err := url.ParseQuery(r.URL.RawQuery)
		if err != nil { // the route would ignore the malformed parameter, which may ask for a dry run
			return BadRequest.WithDetail("the query is not valid, so nothing was done: " + err.Error())
		}
		for name := range query {
			folded := foldName(name)
			isForeign := slices.Contains(foreignParameters, folded) || slices.Contains(consulOnly, folded)
			if !isForeign || name == "token" || slices.Contains(takes, name) {
				continue
			}
			advice := "check its spelling, or leave it out"
			if folded == "dryrun" || folded == "plan" {
				if wanted, valid := FlagValue(query.Get(name)); valid && !wanted {
					continue
				}
				advice = howToDryRun
			}
			return BadRequest.WithDetail(fmt.Sprintf("this route has no parameter %+.40q, so nothing was done: %s",
				name, advice))
		}
		return nil
	}
}

// AddWarning gives a response a warning behind those that it has, of which many clients show only the first.
func AddWarning(w http.ResponseWriter, warning string) {
	if warning != "" {
		w.Header().Add(keyname.WarningHeader, warning)
	}
}
