package main

import (
	"context"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"

	"github.com/hashicorp/consul/api"

	"ringkv/gateway/access"
	"ringkv/gateway/httpapi"
)

// This file tells which sessions are used through gateways. The holder of any other lock talks to Consul directly, and
// an adoption would leave it behind.

const (
	// maxSeenSessions bounds each of the two generations of seenSessions.
	maxSeenSessions = 8192
	sessionIDLength = 36
)

// seenSessions are the latest sessions that clients have renewed or locked with. The zero value is ready to use.
type seenSessions struct {
	mu            sync.Mutex
	recent, older map[string]bool
}

func (s *seenSessions) noteRequest(e httpapi.Exchange) {
	if e.Request.Method != http.MethodPut || e.Status != http.StatusOK {
		return
	}
	id, found := strings.CutPrefix(e.Request.URL.Path, "/v1/session/renew/")
	if !found {
		id, _ = e.Parameter("acquire")
	}
	s.note(id)
}

func (s *seenSessions) noteTxn(ops api.TxnOps) {
	for _, op := range ops {
		if op.KV != nil {
			s.note(op.KV.Session)
		}
	}
}

func (s *seenSessions) note(id string) {
	if len(id) != sessionIDLength {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.recent == nil || len(s.recent) == maxSeenSessions {
		s.recent, s.older = map[string]bool{}, s.recent
	}
	s.recent[strings.Clone(strings.ToLower(id))] = true // id may be a part of a long request line
}

// among returns those of ids that were seen, and never nil.
func (s *seenSessions) among(ids []string) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.DeleteFunc(append([]string{}, ids...), func(id string) bool { return !s.recent[id] && !s.older[id] })
}

// mountSeenSessions adds GET /sessions/seen?session=ID,ID, which is for other gateways.
func (g *gateway) mountSeenSessions(router *httpapi.Router) {
	router.Get("/sessions/seen", func(w http.ResponseWriter, r *http.Request) error {
		if !g.isPeer(r) {
			if err := router.May(r, access.Read, ""); err != nil {
				return err
			}
		}
		return httpapi.JSON(w, http.StatusOK, g.seen.among(strings.Split(r.URL.Query().Get("session"), ",")))
	})
}

// unseenSessions returns those of ids that no gateway has seen, and the gateways that didn't answer.
func (g *gateway) unseenSessions(ctx context.Context, ids []string) (unseen, silent []string) {
	target := "/sessions/seen?" + url.Values{"session": {strings.Join(ids, ",")}}.Encode()
	ask := func(ctx context.Context, peer *api.AgentService) (seen []string, err error) {
		err = g.getFromPeer(ctx, peer, target, &seen)
		return seen, err
	}
	others, silent := askPeers(ctx, g, false, ask)
	seen := slices.Concat(append(others, g.seen.among(ids))...)
	return slices.DeleteFunc(slices.Clone(ids), func(id string) bool { return slices.Contains(seen, id) }), silent
}
