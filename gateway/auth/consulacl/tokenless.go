package consulacl

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"slices"
)

// Tokenless is what Consul's ACLs allow to a client without a token. Without ACLs, all fields are false.
type Tokenless struct {
	ACLs     bool // Consul has ACLs
	Read     bool // the anonymous token may read the keys that no rule names
	Write    bool // it may write those keys, or the placement
	Register bool // this program's agent registers one of the services without a token
}

// AskTokenless asks Consul what a client without a token may do now. services are the names under which nodes and
// gateways register. Options.Consul must be set.
func (ac *Control) AskTokenless(ctx context.Context, services ...string) (Tokenless, error) {
	questions := []Question{{ac.Placement, Write}, {unmatchedKey, Write}, {unmatchedKey, Read}}
	a, err := ac.Consul.Ask(ctx, anonymous, questions)
	if err != nil {
		return Tokenless{}, err
	}
	found := Tokenless{ACLs: true}
	if !a.Unknown {
		found.Write, found.Read = a.Allowed[0] || a.Allowed[1], a.Allowed[2]
	}
	// Consul with ACLs logs an error for probeToken, so it is sent only if there may be none.
	if acls := ac.acls.Load(); found.Write && (acls == nil || !*acls) {
		a, err = ac.Consul.Ask(ctx, ac.probeToken, questions[:1])
		if err != nil || !a.Unknown {
			return Tokenless{}, err
		}
	}
	// Given no token, an agent uses its default token if it has one.
	found.Register = ac.Consul.MayRegister(ctx, "", services) || ac.Consul.MayRegister(ctx, anonymous, services)
	return found, ctx.Err()
}

// MayRegister implements Consul. The agent may not tell, since authorizePath isn't part of Consul's stable API.
func (a agent) MayRegister(ctx context.Context, token string, services []string) bool {
	type question struct {
		Resource, Segment, Access string
		Allow                     bool `json:",omitempty"`
	}
	var questions, answers []question
	for _, name := range services {
		questions = append(questions, question{Resource: "service", Segment: name, Access: string(Write)})
	}
	body, err := json.Marshal(questions)
	if err == nil {
		body, _, err = a.call(ctx, http.MethodPost, url.URL{Path: authorizePath}, token, body)
	}
	if err != nil || json.Unmarshal(body, &answers) != nil {
		return false
	}
	return slices.ContainsFunc(answers, func(q question) bool { return q.Allow })
}
