package main

import (
	"context"
	"errors"
	"net/http"

	"github.com/hashicorp/consul/api"

	"ringkv/gateway/access"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/internal/top"
)

// A topHandler serves /top. All callers share its reports, so that many open pages cost no more than one.
type topHandler struct {
	*gateway
	router      *httpapi.Router
	own, merged shared[top.Report]
}

// mountTop adds /top, and has the router's requests counted, and logged with -access-log.
func (g *gateway) mountTop(router *httpapi.Router) {
	router.Observe = func(e httpapi.Exchange) {
		g.load.Count(e)
		if len(g.cfg.fromConsul) > 0 {
			g.seen.noteRequest(e)
		}
		if g.cfg.accessLog {
			top.Log(g.Log, e)
		}
	}
	router.Get("/top", (&topHandler{g, router, newShared[top.Report](), newShared[top.Report]()}).show)
}

// show answers with the load of all gateways. With ?here, it answers with the longer report of this gateway, from
// which another one makes its sums.
func (t *topHandler) show(w http.ResponseWriter, r *http.Request) (err error) {
	var here bool
	if err := httpapi.ParseFlag(r.URL.Query(), "here", &here); err != nil {
		return err
	}
	var caller access.Client // unrestricted
	if !t.isPeer(r) {
		if caller, err = t.router.ValidClient(r); err != nil {
			return err
		}
	}
	var report top.Report
	if here {
		report = t.ownReport(r.Context())
	} else {
		report = t.merged.get(r.Context(), nil, t.mergeAll)
	}
	if report, err = report.Readable(r.Context(), caller); err != nil {
		return err
	}
	if !here {
		report = report.Brief()
	}
	return httpapi.JSON(w, http.StatusOK, report)
}

func (t *topHandler) ownReport(ctx context.Context) top.Report {
	return t.own.get(ctx, nil, t.load.Report)
}

func (t *topHandler) mergeAll(ctx context.Context) top.Report {
	ctx = context.WithoutCancel(ctx) // the deadline of a shared value is too short, and both steps have their own
	own := t.ownReport(ctx)
	others, silent := askPeers(ctx, t.gateway, false, t.fetchReport) // an overloaded gateway may fail its check
	report := top.Merge(append(others, own))
	report.Silent = silent
	return report
}

// fetchReport sends no token: the result is for all callers, and without mutual TLS a token could be overheard.
func (t *topHandler) fetchReport(ctx context.Context, peer *api.AgentService) (report top.Report, err error) {
	if err = t.getFromPeer(ctx, peer, "/top?here", &report); err == nil && report.Restricted {
		err = errors.New("it takes this gateway for an anonymous client: start both with the same -trust")
	}
	return report, err
}
