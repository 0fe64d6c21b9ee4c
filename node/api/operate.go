package api

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"strconv"
	"time"

	"ringkv/gateway/httpapi"
	"ringkv/hashring/base/poll"
	"ringkv/node/controller"
)

// An Operator changes which nodes the cluster consists of. *controller.Controller does.
type Operator interface {
	Leave(ctx context.Context) (*controller.Leaving, error)
	Plan(ctx context.Context) (*controller.Plan, error)
	Remove(ctx context.Context, nodes []string, write bool) (*controller.Loss, error)
}

// fromHere refuses requests from other machines than the node's own. -destroy has no say in that.
func fromHere(_ http.ResponseWriter, r *http.Request) error {
	if !httpapi.FromLoopback(r) {
		return httpapi.Forbidden.WithDetail("only the node's own machine may ask this, at a loopback " +
			"address and not through a proxy: use kvnode leave, remove or stop-now there, or in its " +
			"container")
	}
	return nil
}

// leave makes the node leave. A GET only says what that would take. With ?wait, the response to a POST
// lasts until the node stops.
func (n *Node) leave(w http.ResponseWriter, r *http.Request) error {
	if n.Operator == nil {
		return refused(errFixed)
	}
	if r.Method == http.MethodGet {
		plan, err := n.Operator.Plan(r.Context())
		if err != nil {
			return refused(err)
		}
		return httpapi.JSON(w, http.StatusOK, map[string]any{"success": true, "plan": plan})
	}
	var wait bool
	if err := httpapi.ParseFlag(r.URL.Query(), "wait", &wait); err != nil {
		return err
	}
	at, err := n.Operator.Leave(r.Context())
	if err != nil {
		return refused(err)
	}
	n.Log.Warn("asked to leave", "from", r.RemoteAddr)
	if wait {
		return n.streamLeaving(w, r)
	}
	return httpapi.JSON(w, http.StatusAccepted, map[string]any{"success": true, "leaving": at})
}

// streamLeaving sends the node's progress in leaving as a line of JSON each second, and a last line
// when the HTTP server stops. A client that polled instead couldn't tell a node that has left from one
// that has crashed: neither answers.
func (n *Node) streamLeaving(w http.ResponseWriter, r *http.Request) error {
	send := func() bool {
		at, err := n.Operator.Leave(r.Context()) // the node is leaving already, so this only reports
		return err == nil && json.NewEncoder(w).Encode(map[string]any{"success": true, "leaving": at}) == nil &&
			http.NewResponseController(w).Flush() == nil
	}
	if !httpapi.Wait(r, func(serving context.Context) {
		w.Header().Set("Content-Type", "application/x-ndjson")
		w.WriteHeader(http.StatusAccepted)
		for serving.Err() == nil && send() {
			poll.Pause(serving, time.Second)
		}
		send() // if this fails, the client is gone
	}) {
		return &httpapi.Problem{Outcome: httpapi.Overloaded, Unknown: true,
			Detail: "this node is leaving, but too many clients wait at it already: ask again"}
	}
	return nil
}

// lost removes the nodes in ?node=… by force. A GET only says what that would cost.
func (n *Node) lost(w http.ResponseWriter, r *http.Request) error {
	const most = 64
	nodes, write := r.URL.Query()["node"], r.Method == http.MethodPost
	if len(nodes) == 0 || len(nodes) > most || slices.Contains(nodes, "") {
		return httpapi.BadRequest.WithDetail("name the nodes, 64 at most: " +
			"/lost?node=node-x&node=node-y. GET says what would be lost, POST removes them")
	}
	if n.Operator == nil {
		return refused(errFixed)
	}
	loss, err := n.Operator.Remove(r.Context(), nodes, write)
	if err != nil {
		return refused(err)
	}
	status := http.StatusOK
	if write {
		n.Log.Warn("nodes removed by force", "nodes", nodes, "from", r.RemoteAddr)
		status = http.StatusAccepted
	}
	return httpapi.JSON(w, status, map[string]any{"success": true, "loss": loss})
}

// Stopping describes a node whose -stop-wait an operator has ended.
type Stopping struct {
	Despite string `json:"despite"` // what it was waiting for, such as "n1 is down"; may be empty
}

// stopNow ends -stop-wait. It stops no node that wasn't told to stop, since a supervisor would only start that again.
func (n *Node) stopNow(w http.ResponseWriter, r *http.Request) error {
	stopping, waited := n.StopNow()
	if !waited {
		return httpapi.Conflict.WithDetail("this node isn't waiting to stop: stop it first, as by SIGTERM or by " +
			"deleting its pod")
	}
	n.Log.Warn("asked to stop now", "from", r.RemoteAddr)
	return httpapi.JSON(w, http.StatusAccepted, struct {
		Stopping Stopping `json:"stopping"`
		Success  bool     `json:"success"`
	}{stopping, true})
}

var errFixed = &controller.Refusal{Reason: "-nodes gives a fixed list, which never changes"}

// refused tells an operator whether to ask again, to do something first, or to check what happened.
func refused(err error) error {
	problem := &httpapi.Problem{Outcome: httpapi.NotReady, Detail: err.Error()}
	if r, ok := errors.AsType[*controller.Refusal](err); !ok {
		problem.Unknown = true // Consul was asked to write it, and may have
	} else if problem.Detail = r.Reason; !r.Later {
		problem.Outcome = httpapi.Conflict
	}
	return problem
}

// An Access says who may call /destroy.
type Access string

// The accesses.
const (
	Loopback Access = "loopback" // the node's own machine
	Any      Access = "any"
	Off      Access = "off"
)

// destroy answers, and then kills the process without any clean-up. Consul has to find out by
// itself.
func (n *Node) destroy(w http.ResponseWriter, r *http.Request) error {
	switch {
	case n.MayDestroy != Any && n.MayDestroy != Loopback:
		return httpapi.NotFound.WithDetail("this node was started with -destroy off")
	case n.MayDestroy == Loopback && !httpapi.FromLoopback(r):
		return httpapi.Forbidden.WithDetail(
			"only the node's own machine may destroy it, and not through a proxy: see -destroy")
	case r.Method != http.MethodPost && !httpapi.TypedByHand(r):
		return httpapi.Forbidden.WithDetail(
			"a web page may have sent this GET: ask for localhost with curl, or use POST")
	}
	n.Log.Warn("killed by request", "from", r.RemoteAddr)
	body := []byte(`{"success":true}`)
	w.Header().Set("Connection", "close")
	// Without a length, the body would end after the process does.
	w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	err := httpapi.RawJSON(w, http.StatusAccepted, body)
	_ = http.NewResponseController(w).Flush() // if this fails, the client is gone
	n.Destroy()
	return err
}
