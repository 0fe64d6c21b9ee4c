package canary

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/planview"
	"ringkv/gateway/formats/rollout"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/monitor/accesslog"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/protocol/record"
)

const asPath = "/as/"

// A Machine is the name in a request below /as/. It is no credential.
type Machine struct {
	server *Server
	name   string // in lower case, since Consul ignores the case of node names
	asSent string // the name for the log
	// isCheck marks a health check's read, below /as/MACHINE/check. It is no evidence of a working client.
	isCheck bool
}

// String returns the name as the client has sent it.
func (m *Machine) String() string { return m.asSent }

var _ fmt.Stringer = (*Machine)(nil) // see accesslog.MachineKey

// Wrap passes /as/MACHINE/… to next as /…, so that a client can also write, lock and look up services at that address.
// Only the handlers that read present keys ask for the Machine.
func (s *Server) Wrap(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, asPath) {
			r = s.stripMachine(r)
		}
		next.ServeHTTP(w, r)
	})
}

// stripMachine returns a request without its /as/MACHINE. It returns r if the client's address lacks the name, or ends in
// a slash, so that the router says so.
func (s *Server) stripMachine(r *http.Request) *http.Request {
	name, rest, _ := strings.Cut(strings.TrimPrefix(r.URL.EscapedPath(), asPath), "/")
	rest, isCheck := strings.CutPrefix(rest, "check/")
	lacksName := name == "" || (name == "v1" && !strings.HasPrefix(rest, "v1/"))
	if lacksName || rest == "" || rest[0] == '/' {
		return r
	}
	ctx := r.Context()
	if !strings.HasPrefix(rest, "at/") { // the past is the same for all machines
		name, _ = url.PathUnescape(name) // can't fail: the whole path was valid
		machine := &Machine{server: s, name: strings.ToLower(name), asSent: name, isCheck: isCheck}
		ctx = context.WithValue(ctx, accesslog.MachineKey{}, machine)
	}
	r = r.WithContext(ctx)
	r.URL = new(*r.URL)
	r.URL.RawPath = "/" + rest
	r.URL.Path, _ = url.PathUnescape(r.URL.RawPath)
	return r
}

// storeFor is httpapi.Router.AsMachine.
func (h handlers) storeFor(r *http.Request, stored *authz.Reader, read httpapi.Read) (*authz.Reader, error) {
	machine := MachineOf(r.Context())
	if machine == nil {
		return stored, nil
	}
	client, err := h.router.Guard(r)
	if err != nil {
		return nil, err
	}
	view, err := machine.Read(r.Context(), read.Name, read.IsPrefix)
	if err != nil {
		return nil, err
	}
	defer view.Close()
	view.Note(r.Context(), Query{Client: client, NamesOnly: read.NamesOnly, OneLevel: read.OneLevel})
	return stored.With(view.Layers), nil
}

// MachineOf returns the Machine of a request, or nil if that isn't below /as/.
func MachineOf(ctx context.Context) *Machine {
	m, _ := ctx.Value(accesslog.MachineKey{}).(*Machine)
	return m
}

// Path returns the part of the path that Wrap has stripped. m may be nil.
func (m *Machine) Path() string {
	if m == nil {
		return ""
	} else if m.isCheck {
		return asPath + url.PathEscape(m.name) + "/check"
	}
	return asPath + url.PathEscape(m.name)
}

// A View is the state of the rollouts for one read of a Machine. It must be closed.
type View struct {
	// Layers are the changes that have reached the machine, and overlap what is read.
	Layers planview.Layers
	// Reader and Watcher show them to Consul's API. Both are nil if there are none.
	Reader  *authz.Reader
	Watcher *authz.Watcher
	// Outdated is done when a blocking query has to return as if its time were up. The client's next query then gets
	// another View.
	Outdated context.Context

	machine  *Machine
	name     string
	isPrefix bool
	stages   []stage
	outdate  context.CancelFunc
}

// Read returns the View for a read of a key or a prefix.
func (m *Machine) Read(ctx context.Context, name string, isPrefix bool) (*View, error) {
	s, v := m.server, &View{machine: m, name: name, isPrefix: isPrefix}
	if err := v.open(ctx); err != nil {
		return nil, err
	}
	for _, st := range v.stages {
		if st.phase != listed {
			v.Layers = append(v.Layers, st.plan.layer)
		}
	}
	if len(v.Layers) > 0 {
		store := planview.Store{Layers: v.Layers, Stored: s.store}
		watcher := planview.Watcher{Store: store, Stored: s.watcher}
		v.Reader, v.Watcher = authz.NewReader(store), authz.NewWatcher(watcher, watcher)
	}
	return v, nil
}

// open finds the stages of the View, and has it outdated when they change.
func (v *View) open(ctx context.Context) error {
	s := v.machine.server
	poll.Wake(s.used)
	s.mu.Lock()
	watched, table := s.watched, s.table
	s.mu.Unlock()
	if !watched {
		// No lease is renewed while the table has no quorum, and keys that do have one must stay readable.
		if _, err := s.refresh(ctx); err != nil && !errors.Is(err, authz.ErrQuorumUnavailable) && ctx.Err() == nil {
			return err
		}
	} else if len(v.stagesIn(table)) > 0 {
		// A client must not go back and forth between the copies of two gateways. After an error, this gateway's copy
		// serves until its leases end.
		s.refreshShared(ctx)
	}
	v.Outdated, v.outdate = context.WithCancel(context.Background())
	s.mu.Lock()
	defer s.mu.Unlock()
	v.stages, s.views[v], s.watched = v.stagesIn(s.table), struct{}{}, true
	return nil
}

// Close ends the use of v.
func (v *View) Close() {
	s := v.machine.server
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.views, v)
}

// stagesIn returns the machine's stage in each rollout whose folder overlaps what is read.
func (v *View) stagesIn(table []running) (stages []stage) {
	for _, r := range table {
		overlaps := strings.HasPrefix(v.name, r.Folder) || (v.isPrefix && strings.HasPrefix(r.Folder, v.name))
		if position, isListed := r.position[v.machine.name]; isListed && overlaps {
			stages = append(stages, r.stageAt(position))
		}
	}
	return stages
}

// steadyAfter is how long a blocking query has to stay open to show that its client has survived a change.
const steadyAfter = time.Second

// A Query is how a client reads.
type Query struct {
	Client    authz.Client
	NamesOnly bool
	OneLevel  bool // see httpapi.Read
	// Pause is nil unless the query is a blocking one, or a stream. It lets a part of its wait pass, even if the keys change.
	Pause func(time.Duration)
}

// Note records the read, as far as the client's token allows it. ctx must end when the client goes away.
func (v *View) Note(ctx context.Context, q Query) {
	for _, st := range v.stages {
		known, keys := st.evidence()[st.phase], v.plannedKeys(st.plan, q)
		if v.machine.isCheck || known.contains(v.readsOf(q, keys)) {
			continue
		}
		keys, allowed := v.readable(ctx, q.Client, st.plan, keys)
		if allowed && q.Pause == nil && st.phase == listed && v.machine.server.hasBegun(st.plan) {
			// A machine may wait long for its wave. One read in that time, as by an operator, is no client that polls.
			keys = st.repeated(keys)
		}
		if !allowed || known.contains(v.readsOf(q, keys)) {
			continue
		}
		if st.phase == held && q.Pause != nil {
			if q.Pause(steadyAfter); ctx.Err() != nil || v.Outdated.Err() != nil {
				return
			}
		}
		st.add(v.readsOf(q, keys), true)
		poll.Wake(v.machine.server.noted)
	}
}

// plannedKeys returns the planned keys whose values the query asks for.
func (v *View) plannedKeys(p *plan, q Query) (keys rollout.KeySet) {
	i, _ := slices.BinarySearch(p.keys, v.name)
	for ; !q.NamesOnly && i < len(p.keys); i++ {
		rest, isBelow := strings.CutPrefix(p.keys[i], v.name)
		if !isBelow || (rest != "" && !v.isPrefix) {
			break
		}
		if !q.OneLevel || !strings.Contains(rest, "/") {
			keys.Add(i)
		}
	}
	return keys
}

func (v *View) readsOf(q Query, keys rollout.KeySet) reads {
	r := reads{Any: true, Watches: q.Pause != nil, Keys: keys}
	if r.Watches && v.isPrefix {
		r.WatchedInList = keys
	} else if r.Watches {
		r.WatchedAlone = keys
	}
	return r
}

// readable returns those of the keys that a client may read, and whether its query gets anything of the folder.
func (v *View) readable(ctx context.Context, c authz.Client, p *plan, keys rollout.KeySet) (_ rollout.KeySet, allowed bool) {
	if !v.isPrefix {
		return keys, c.May(ctx, authz.Read, v.name) == nil
	}
	_, denied := c.Prefix(ctx, authz.Read, max(v.name, p.Folder)) // the longer of the two names
	names, err := c.Readable(ctx, p.keys)
	var readable rollout.KeySet
	for i, name := range p.keys {
		if keys.Has(i) && !names[name].Denied() {
			readable.Add(i)
		}
	}
	return readable, err == nil && (denied == nil || len(names) > 0)
}

// IsPlanned reports whether a record that was read through the View is a planned one.
func (v *View) IsPlanned(rec record.Record) bool {
	return slices.ContainsFunc(v.stages, func(st stage) bool { return st.plan.version == rec.Known() })
}
