package migration

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"time"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/access"
	"ringkv/gateway/httpapi"
)

const (
	foldersPath = "/folders"

	defaultHold = 5 * time.Second
	minHold     = time.Second
	maxHold     = 5 * time.Minute
)

// Mount adds the routes for operators. m is nil on a gateway without Consul.
//
//	GET  /folders                                  which store owns what, and what needs attention
//	POST /folders?folder=app/&to=ringkv&hold=5s    moves a folder; with &plan, says what that would do
func Mount(r *httpapi.Router, m *Migration) {
	if m != nil {
		MountRestore(r, m)
	}
	for method, serve := range map[string]httpapi.Handler{http.MethodGet: m.showFolders, http.MethodPost: m.moveFolder} {
		r.Operators().Handle(method, foldersPath, func(w http.ResponseWriter, r *http.Request) error {
			if m == nil {
				return errNoConsul
			} else if err := m.admit(r.Context()); err != nil {
				return err
			} else if m.idle() {
				return errNoFlag
			}
			err := serve(w, r)
			if hidden, ok := errors.AsType[*hiddenKey](err); ok {
				return notReady("%v", hidden)
			}
			return err
		})
	}
}

// MountRestore adds the route that nodes have, too.
//
//	PUT /folders/restored    takes the table of a backup
func MountRestore(r *httpapi.Router, m *Migration) {
	r.Handle(http.MethodPut, foldersPath+"/restored", m.restoreOwners)
}

var errNoConsul = refuse("this cluster runs without Consul (-nodes), so all keys are ringkv's. " +
	"To copy a Consul's keys, run consul kv export | ringkv import")

var errNoFlag = refuse("this gateway runs without -from-consul, so no folder can move: start all gateways " +
	"with it, such as -from-consul '*'")

func (m *Migration) moveFolder(w http.ResponseWriter, r *http.Request) error {
	query := r.URL.Query()
	requested, err := parseMove(query)
	if err != nil {
		return httpapi.BadRequest.WithDetail(err.Error())
	}
	m.dropPins(r.Context())
	switch noCopy := query.Has("no-copy"); {
	case m.IsPinned(requested.Folder):
		return refuse("-consul-keys keeps %s in Consul, so it never moves",
			quoted(requested.Folder, longName))
	case !noCopy && len(m.Folders) == 0:
		return errNoFlag
	case !noCopy && !slices.ContainsFunc(m.Folders, span{requested.Folder, true}.overlaps):
		return refuse("%s is outside -from-consul '%.100s', so it can't move: add it "+
			"to that flag on all gateways, if it is in Consul",
			quoted(requested.Folder, 2*shortName), m.Folders)
	}
	v := &mover{Migration: m, agent: m.agentFor(r), move: requested, noCopy: query.Has("no-copy"),
		splits: query.Has("split"), replaces: query.Has("replace"), endsLocks: query.Has("include-locked")}
	v.agent.retries = moverRetries
	run := v.run
	if query.Has("plan") {
		run = v.plan
	}
	var res result
	// Like a blocking query, a move may take minutes, and ends when the gateway stops.
	if !httpapi.Wait(r, func(ctx context.Context) { res, err = run(ctx) }) {
		return httpapi.Overloaded.WithDetail("too many clients wait for changes here: ask another gateway")
	}
	if err != nil {
		return err
	} else if res.ObstacleCount > 0 && !query.Has("obstacles") { // an error has room for one
		return httpapi.Conflict.WithDetail(res.Obstacles[0])
	}
	denied := func(key string) bool { return m.Router.May(r, access.Read, key) != nil }
	res.Replaced, res.Revived = slices.DeleteFunc(res.Replaced, denied), slices.DeleteFunc(res.Revived, denied)
	return httpapi.JSON(w, http.StatusOK, res)
}

func parseMove(query url.Values) (m move, err error) {
	m = move{Folder: query.Get("folder"), To: store(query.Get("to"))}
	if !query.Has("folder") || !m.To.valid() {
		return m, fmt.Errorf("want %s?folder=app/&to=ringkv, or to=consul. An empty folder means all keys",
			foldersPath)
	}
	m.Hold.Duration, err = time.ParseDuration(cmp.Or(query.Get("hold"), defaultHold.String()))
	if err != nil || m.Hold.Duration < minHold || m.Hold.Duration > maxHold {
		return m, fmt.Errorf("hold is a time from %v to %v, such as 5s", minHold, maxHold)
	}
	if m.Folder != "" {
		err = checkFolder(m.Folder)
	}
	return m, err
}

// A report is the response to GET /folders.
type report struct {
	Folders owners `json:"folders"`
	Move    *move  `json:"move"`
	lostWrites
	OtherGateways []string `json:"other_gateways"`
	// Stray is one key that gateways with -from-consul hide: see strayKey.
	Stray string `json:"written_in_ringkv,omitempty"`
	// ConsulError says why the keys and gateways that need attention may be incomplete.
	ConsulError string `json:"consul_error,omitempty"`
}

// lostWrites are keys of adopted folders that somebody has written in Consul since.
type lostWrites struct {
	Names []string `json:"written_in_consul"` // the first maxNames
	Count int      `json:"written_in_consul_count"`
}

const maxNames = 100

// note adds the key if it is a lost write.
func (w *lostWrites) note(l *layout, p *consul.KVPair) {
	_, entry, _ := l.owners.of(p.Key)
	if entry.In == inRingkv && entry.Turn > 0 && p.ModifyIndex > entry.ConsulIndex && !entry.Locks.freed(p) {
		if w.Count++; w.Count <= maxNames {
			w.Names = append(w.Names, p.Key)
		}
	}
}

func (m *Migration) showFolders(w http.ResponseWriter, r *http.Request) error {
	l, err := m.readForMove(r.Context())
	if err != nil { // the report says if Consul is down
		l, err = m.read(r.Context())
	}
	if err != nil {
		return err
	}
	rep := report{Folders: maps.Clone(l.owners), Move: l.move}
	maps.DeleteFunc(rep.Folders, func(folder string, _ owner) bool {
		return !inAny(m.Folders, folder) && !inAny(l.table.binding(), folder) || inAny(fixed, folder)
	})
	for _, folder := range m.Folders {
		if rep.Stray == "" && l.move == nil {
			if rep.Stray, err = m.strayKey(r.Context(), l, folder); err != nil {
				return err
			}
		}
	}
	if rep.OtherGateways, err = m.OtherGateways(r.Context()); err == nil {
		adopted := slices.DeleteFunc(slices.Collect(maps.Keys(rep.Folders)),
			func(folder string) bool { return rep.Folders[folder].In != inRingkv })
		for _, folder := range outermost(adopted) {
			err = cmp.Or(err, m.findLostWrites(r, l, folder, &rep.lostWrites))
		}
	}
	if err != nil {
		rep.ConsulError = err.Error()
	}
	if rep.Stray != "" && m.Router.May(r, access.Read, rep.Stray) != nil {
		rep.Stray = ""
	}
	return httpapi.JSON(w, http.StatusOK, rep)
}

func (m *Migration) findLostWrites(r *http.Request, l *layout, folder string, lost *lostWrites) error {
	list, err := m.agentFor(r).list(r.Context(), folder, url.Values{"recurse": {""}})
	if err != nil {
		return err
	}
	defer list.close()
	for {
		var p consul.KVPair
		if more, err := list.next(&p); err != nil {
			return err
		} else if !more && list.filtered() {
			return fmt.Errorf("the token can't read all keys of %.150q in Consul", cmp.Or(folder, "*"))
		} else if !more {
			return nil
		}
		if !m.IsPinned(p.Key) {
			lost.note(l, &p)
		}
	}
}
