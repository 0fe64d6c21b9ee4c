package consulacl

import (
	"errors"
	"fmt"
	"net/http"
	"strconv"

	"ringkv/hashring/protocol/record"
)

// The kinds of Error: permission denied, Consul unavailable, a malformed token, and a full queue of
// calls to Consul.
var (
	ErrDenied     = errors.New("the client may not do this")
	ErrNotKnown   = errors.New("nobody knows now what the client may do")
	ErrBadToken   = errors.New("the token is not valid")
	ErrOverloaded = errors.New("too many questions wait for Consul")
)

// An Error is a failure of authentication or authorization.
type Error struct {
	Err    error  // ErrDenied, ErrNotKnown, ErrBadToken or ErrOverloaded
	Detail string // the message for people, with what to do about it
	Consul string // the message in Consul's wording; empty if Consul has no such error
	Needs  string // the missing permission, such as "key:read on this key", if the only cause is that no token was sent
}

func (e *Error) Error() string { return e.Detail }
func (e *Error) Unwrap() error { return e.Err }

func denied(detail, consul string) *Error {
	return &Error{Err: ErrDenied, Detail: detail, Consul: consul}
}

const ownRecord = "this key has the state of a transaction, and is ringkv's own: leave it out"

var (
	errNotKnown     = &Error{Err: ErrNotKnown, Detail: "can't check this token, since Consul doesn't answer: try again"}
	errACLsNotKnown = &Error{Err: ErrNotKnown, Detail: "Consul hasn't answered since this node or gateway started, " +
		"and -trust auto serves no client until it knows whether Consul has ACLs: check the agent, and try again"}
	// errSlow is errNotKnown for a request that has stopped waiting for a call which may yet succeed.
	errSlow     = &Error{Err: ErrNotKnown, Detail: errNotKnown.Detail}
	errIsolated = &Error{Err: ErrNotKnown, Detail: "can't check this token, since Consul has answered other nodes " +
		"while it didn't answer this node or gateway: use another gateway, and check this one's Consul agent"}
	errBusy = &Error{Err: ErrOverloaded, Detail: "too many requests are waiting for Consul to check their tokens: " +
		"try again in a moment"}
	errUnknownToken = denied("Consul doesn't know this token: it was deleted, has expired, or has a "+
		"typo. Send another one", "ACL not found")
	errDecision = denied(ownRecord, ownRecord)
)

// refusalError returns the Error for a call that Consul has refused, or nil if err is another error. It leaves out
// Consul's text, which may name a key that the client may not read.
func refusalError(err error) *Error {
	status, advice := refusalStatus(err), "the log of this node or gateway has its reason"
	switch status {
	case 0:
		return nil
	case http.StatusTooManyRequests:
		advice = "try again, or raise its limits on requests and connections"
	}
	return &Error{Err: ErrNotKnown, Detail: fmt.Sprintf("Consul refuses to check tokens, with %d %s: %s",
		status, http.StatusText(status), advice)}
}

// Lacks returns the "permission denied" error for a key.
func (c Client) Lacks(p Permission, key string) *Error {
	return c.lacks(p, "this key", fmt.Sprintf("key %q", key), key)
}

// LacksAll is Lacks for all keys that begin with prefix.
func (c Client) LacksAll(p Permission, prefix string) *Error {
	keys := fmt.Sprintf("the keys that begin with %q", prefix)
	if prefix == "" {
		keys = "all keys"
	}
	return c.lacks(p, keys, fmt.Sprintf("key_prefix %q", prefix), prefix)
}

func (c Client) lacks(p Permission, keys, rule, name string) *Error {
	if record.IsDecisionKey(name) {
		return errDecision
	} else if err := c.uncheckedName(name, strconv.Quote(name)); err != nil {
		return err
	}
	consul := fmt.Sprintf("Permission denied: %s lacks permission 'key:%s'", c.control.name(c.id), p)
	if name != "" {
		consul += ` on "` + name + `"`
	}
	if !c.Anonymous() {
		return denied(fmt.Sprintf("the token lacks key:%s on %s: send another token, or add to a policy "+
			"of this one: %s { policy = %q }", p, keys, rule, p), consul)
	}
	needs := fmt.Sprintf("key:%s on %s", p, keys)
	detail := "this needs a Consul token with " + needs + ": send one as X-Consul-Token. " +
		"Consul's and ringkv's own tools take it from CONSUL_HTTP_TOKEN"
	consul += ". The anonymous token is used implicitly when a request does not specify a token."
	if c.doubt != "" { // without the keys, whose name may be so long that a response would cut the advice
		return denied(fmt.Sprintf("this needs a Consul token with key:%s: send one as X-Consul-Token, or set "+
			"CONSUL_HTTP_TOKEN. %s", p, c.doubt), consul+" "+c.doubt)
	}
	return &Error{Err: ErrDenied, Detail: detail, Consul: consul, Needs: needs}
}
