package staging

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"strings"
	"time"

	"ringkv/gateway/internal/guard"
	"ringkv/gateway/internal/overlay"
	"ringkv/gateway/internal/patience"
	"ringkv/hashring/poll"
)

const asPath = "/as/"

// A Machine is the name in a request below /as/. It is no credential.
type Machine struct {
	server *Server
	name   string // in lower case, since Consul ignores the case of node names
}

type machineKey struct{}

// Wrap passes /as/MACHINE/v1/… to next as /v1/…, so that a client can also write, lock and look up services at that
// address. Only the handler of GET /v1/kv/ asks for the Machine.
func (s *Server) Wrap(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, asPath) {
			name, rest, _ := strings.Cut(strings.TrimPrefix(r.URL.EscapedPath(), asPath), "/")
			if name != "" && strings.HasPrefix(rest, "v1/") {
				name, _ = url.PathUnescape(name) // can't fail: the whole path was valid
				r = r.WithContext(context.WithValue(r.Context(), machineKey{}, &Machine{s, strings.ToLower(name)}))
				r.URL = new(*r.URL)
				r.URL.RawPath = "/" + rest
				r.URL.Path, _ = url.PathUnescape(r.URL.RawPath)
			}
		}
		next.ServeHTTP(w, r)
	})
}

// MachineOf returns the Machine of a request, or nil if that isn't below /as/.
func MachineOf(ctx context.Context) *Machine {
	m, _ := ctx.Value(machineKey{}).(*Machine)
	return m
}

// Path returns the part of the path that Wrap has stripped. m may be nil.
func (m *Machine) Path() string {
	if m == nil {
		return ""
	}
	return asPath + url.PathEscape(m.name)
}

// A View is the state of the rollouts for one read of a Machine. It must be closed.
type View struct {
	// Store shows the changes that have reached the machine. It is nil if none overlaps what is read.
	Store *guard.Store
	// Outdated is done when a blocking query has to return as if its time were up. The client's next query then gets
	// another View.
	Outdated context.Context

	machine  *Machine
	name     string
	isPrefix bool
	stages   []stage
	outdate  context.CancelFunc
	retry    *time.Timer
}

// noteRetry is how soon a client is made to ask again if its read couldn't be noted.
const noteRetry = time.Second

// Read returns the View for a read of a key or a prefix, and notes that the machine has read.
func (m *Machine) Read(ctx context.Context, client guard.Client, name string, isPrefix bool) (*View, error) {
	s, v := m.server, &View{machine: m, name: name, isPrefix: isPrefix}
	if err := v.open(ctx); err != nil {
		return nil, err
	}
	var layers overlay.Layers
	for _, st := range v.stages {
		if st.phase != listed {
			layers = append(layers, st.plan.layer)
		}
		if err := v.note(patience.With(ctx, 0), client, st); err != nil && !guard.IsDenied(err) && v.retry == nil {
			v.retry = time.AfterFunc(noteRetry, v.outdate)
		}
	}
	if len(layers) > 0 {
		store := overlay.Store{Layers: layers, Stored: s.store}
		watcher := overlay.Watcher{Store: store, Stored: s.watcher}
		v.Store = guard.NewStore(guard.Backend{Get: store, List: store, Await: watcher, Folders: watcher})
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
		if _, err := s.refresh(ctx); err != nil && !errors.Is(err, guard.ErrQuorumUnavailable) && ctx.Err() == nil {
			return err
		}
	} else if len(v.stagesIn(table)) > 0 {
		// A client must not go back and forth between the copies of two gateways. After an error, this gateway's copy
		// serves until its leases end.
		_, _ = s.refresh(patience.With(ctx, 0))
	}
	v.Outdated, v.outdate = context.WithCancel(context.Background())
	s.mu.Lock()
	defer s.mu.Unlock()
	v.stages, s.views[v], s.watched = v.stagesIn(s.table), struct{}{}, true
	return nil
}

// Close ends the use of v.
func (v *View) Close() {
	if v.retry != nil {
		v.retry.Stop()
	}
	s := v.machine.server
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.views, v)
}

// stagesIn returns the machine's stage in each rollout whose folder overlaps what is read.
func (v *View) stagesIn(table []running) (stages []stage) {
	for _, r := range table {
		overlaps := strings.HasPrefix(v.name, r.Folder) || v.isPrefix && strings.HasPrefix(r.Folder, v.name)
		if position, isListed := r.position[v.machine.name]; isListed && overlaps {
			stages = append(stages, r.stageAt(position))
		}
	}
	return stages
}

// note records the read, unless the client's token gets nothing of the folder by it.
func (v *View) note(ctx context.Context, client guard.Client, st stage) error {
	if st.isNoted() {
		return nil
	}
	_, err := client.Prefix(ctx, guard.Read, max(v.name, st.plan.Folder)) // the longer of the two names
	if guard.IsDenied(err) && v.isPrefix {
		var known bool
		if known, err = st.plan.isKnownTo(ctx, client); !known {
			return err
		}
	}
	if err != nil {
		return err
	}
	return v.machine.server.note(ctx, st)
}
