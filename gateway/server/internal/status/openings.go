package status

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"

	"github.com/hashicorp/consul/api"
	"golang.org/x/sync/errgroup"

	"ringkv/gateway/auth/consulacl"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/monitor/diagnosis"
	"ringkv/gateway/monitor/exposure"
	"ringkv/gateway/program"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/nodeclient"
	"ringkv/hashring/registry"
)

// This file gathers the facts by which package exposure finds what leaves a secured cluster open. Consul's registrations
// tell of all programs, including other gateways and nodes outside the placement. With -nodes, only the nodes tell.

// nodeAccess is the member "access" of a node's /status.
type nodeAccess struct {
	consulacl.Status
	TrustsAll *bool `json:"trusts_all"` // nil with Consul
}

// findOpenings is for a caller that has no answers of the nodes yet.
func (o *overview) findOpenings(ctx context.Context, view *placement.View) []diagnosis.Opening {
	answers := make(chan map[string]nodeStatus, 1)
	go func() { answers <- nodeclient.AskAll(ctx, reachableNodes(view), o.askNode) }()
	registered := o.registeredAccess()
	return exposure.Find(withNodeAnswers(registered, <-answers))
}

// withNodeAnswers adds what the nodes say of themselves to facts, which is shared and stays unchanged.
func withNodeAnswers(facts exposure.Facts, answers map[string]nodeStatus) exposure.Facts {
	facts.Programs = slices.Clone(facts.Programs)
	for id, answer := range answers {
		a, node := answer.Access, exposure.Program{Name: "node " + id}
		switch {
		case !a.On:
			node.Reach = exposure.Off
		case a.TrustsAll == nil:
			node.Reach = exposure.Unknown
		case *a.TrustsAll:
			node.Reach = exposure.All
		default:
			node.Reach = exposure.Narrow
		}
		facts.Programs = append(facts.Programs, node)
	}
	return facts
}

// registeredAccess returns the facts about this gateway, and those that Consul has. While Consul doesn't answer, its last
// answer stands, since an outage closes no opening.
func (o *overview) registeredAccess() exposure.Facts {
	own := exposure.Program{Name: "gateway " + o.ID, Settings: exposure.Of(&o.Trust, "")}
	if o.Consul == nil {
		return exposure.Facts{Programs: []exposure.Program{own}}
	}
	own.Settings = exposure.Of(&o.Trust, o.Consul.Token())
	return o.accessInConsul.Get(context.Background(), struct{}{}, func(ctx context.Context, last exposure.Facts) exposure.Facts {
		facts, err := o.askConsulAboutAccess(ctx, own)
		switch {
		case err == nil:
			return facts
		case last.Programs == nil:
			return exposure.Facts{Programs: []exposure.Program{own}}
		}
		return last
	})
}

func (o *overview) askConsulAboutAccess(ctx context.Context, own exposure.Program) (facts exposure.Facts, err error) {
	// A fleet has thousands of gateways, and those with this one's settings matter only if this one is open.
	differs := fmt.Sprintf("Service.Meta.%s != `%s`", exposure.MetaKey, own.Meta())
	facts.Asker = own.Name
	facts.Programs, err = o.registeredPrograms(ctx, own, differs)
	if err != nil || !facts.IsSecured() {
		return facts, err
	}
	bounded, cancel := context.WithTimeout(ctx, nodeQueryTimeout)
	defer cancel()
	tokenless, err := o.Access.AskTokenless(bounded, o.Service, program.GatewayService(o.Service))
	if err != nil {
		return facts, err
	}
	facts.Consul = &tokenless
	namesOwn := func(found diagnosis.Opening) bool { return slices.Contains(found.Programs, own.Name) }
	if slices.ContainsFunc(exposure.Find(facts), namesOwn) {
		facts.Programs, err = o.registeredPrograms(ctx, own, "")
	}
	return facts, err
}

// registeredPrograms returns own, the running nodes, and the running gateways that match a filter of Consul.
func (o *overview) registeredPrograms(ctx context.Context, own exposure.Program, filter string) ([]exposure.Program, error) {
	ctx, cancel := context.WithTimeout(ctx, nodeQueryTimeout)
	defer cancel()
	var nodes, gateways []exposure.Program
	var queries errgroup.Group
	queries.Go(func() (err error) {
		nodes, err = o.runningPrograms(ctx, "node", o.Service, "")
		return err
	})
	queries.Go(func() (err error) {
		gateways, err = o.runningPrograms(ctx, "gateway", program.GatewayService(o.Service), filter)
		return err
	})
	err := queries.Wait()
	return slices.Concat([]exposure.Program{own}, nodes, gateways), err
}

// runningPrograms leaves out the programs of dead machines, which Consul lists for days.
func (o *overview) runningPrograms(ctx context.Context, kind, service, filter string) (all []exposure.Program, _ error) {
	entries, _, err := registry.Running(ctx, o.Consul.Client, service, api.QueryOptions{Filter: filter})
	for _, e := range entries {
		if registry.IsCurrent(e) {
			name := kind + " " + cmp.Or(e.Service.Meta["node_id"], e.Service.ID)
			all = append(all, exposure.Program{Name: name, Settings: exposure.ParseMeta(e.Service.Meta[exposure.MetaKey])})
		}
	}
	return all, err
}

// visibleOpenings returns what the client of r may see of the openings. The status needs no token, and must not show
// strangers a way in. So all details are only for clients that are trusted, or have a valid token.
func visibleOpenings(router *httpapi.Router, r *http.Request, all []diagnosis.Opening) []diagnosis.Opening {
	public, redacted := exposure.Redact(all)
	if !redacted {
		return all
	}
	ctx, cancel := context.WithTimeout(r.Context(), nodeQueryTimeout)
	defer cancel()
	client, err := router.ValidGuard(r.WithContext(ctx))
	if err != nil || client.Anonymous() {
		return public
	}
	return all
}
