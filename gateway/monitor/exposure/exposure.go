// Package exposure finds what lets clients without a token into a secured cluster, and words the remedy. A cluster is
// secured unless all of its nodes and gateways have -trust any. Then it is open on purpose, and has no findings.
//
// The package does no I/O, and authorizes nothing. Package status gathers its facts.
//
// Start reading at Find. settings.go has what a program says about itself.
package exposure

import (
	"slices"

	"ringkv/gateway/auth/consulacl"
	"ringkv/gateway/monitor/diagnosis"
)

// The values of diagnosis.Opening.Cause.
const (
	noTrust        = "no_trust"
	trustsAll      = "trusts_all"
	trustsNetworks = "trusts_networks"
	aclsDisabled   = "acls_disabled"
	anonymousWrite = "anonymous_write"
	anonymousRead  = "anonymous_read"
	defaultToken   = "default_token"
	hidden         = "hidden"
)

// publicCauses are those that a client without a token can also learn from a program's /status, or from a 403.
var publicCauses = []string{noTrust, aclsDisabled, anonymousWrite}

// A Program is a running node or gateway.
type Program struct {
	Name string // such as "node n1"
	Settings
}

// Facts are what Find goes by.
type Facts struct {
	Programs []Program            // a program may appear once for each source that tells of it
	Consul   *consulacl.Tokenless // nil without Consul, and while it hasn't answered
	Asker    string               // the Name of the gateway whose agent has given that answer
}

// IsSecured reports whether any program has another -trust than any.
func (f Facts) IsSecured() bool {
	return slices.ContainsFunc(f.Programs, func(p Program) bool { return p.Reach != Off })
}

// Find returns the openings of a secured cluster, the widest first. The result is never nil.
func Find(f Facts) []diagnosis.Opening {
	found := []diagnosis.Opening{}
	if !f.IsSecured() {
		return found
	}
	add := func(cause string, programs []string) {
		if len(programs) > 0 {
			slices.Sort(programs)
			found = append(found, diagnosis.Opening{Cause: cause, Programs: slices.Compact(programs)})
		}
	}
	var consul consulacl.Tokenless
	if f.Consul != nil {
		consul = *f.Consul
	}
	withReach := func(reach Reach) []string {
		return f.names(func(s Settings) bool { return s.effectiveReach(consul.ACLs) == reach })
	}
	open, all, networks, narrow := withReach(Off), withReach(All), withReach(Networks), withReach(Narrow)

	add(noTrust, open)
	if consul.Write {
		found = append(found, diagnosis.Opening{Cause: anonymousWrite, Programs: []string{}})
	}
	// What all programs trust alike is on purpose, unless it leaves nobody for Consul's ACLs to check.
	if consul.ACLs || len(narrow) > 0 {
		add(trustsAll, all)
	}
	if f.Consul != nil && !consul.ACLs {
		add(aclsDisabled, f.names(func(s Settings) bool { return s.Reach != Off && s.HasToken }))
	}
	if len(narrow) > 0 {
		add(trustsNetworks, networks)
	}
	if consul.Read && !consul.Write {
		found = append(found, diagnosis.Opening{Cause: anonymousRead, Programs: []string{}})
	}
	if consul.ACLs && !consul.Write {
		// A program that is registered although it has no token proves what its agent allows.
		agents := f.names(func(s Settings) bool { return s.Reach != Off && s.NoToken })
		if consul.Register {
			agents = append(agents, f.Asker)
		}
		add(defaultToken, agents)
	}
	return found
}

// names returns the names of the programs whose settings match.
func (f Facts) names(matches func(Settings) bool) (names []string) {
	for _, p := range f.Programs {
		if matches(p.Settings) {
			names = append(names, p.Name)
		}
	}
	return names
}

// Redact returns what a client without a token may see of the openings. One entry without details stands for the rest.
// changed says whether there is such a rest.
func Redact(all []diagnosis.Opening) (public []diagnosis.Opening, changed bool) {
	public = slices.DeleteFunc(slices.Clone(all), func(o diagnosis.Opening) bool { return !slices.Contains(publicCauses, o.Cause) })
	if len(public) == len(all) {
		return all, false
	}
	return append(public, diagnosis.Opening{Cause: hidden, Programs: []string{}}), true
}
