// Package syntaxcheck serves POST /syntax/KEY, by which the web page asks package syntax about an edit. The request has
// both the old and the new value. So the route uses no store: it writes nothing, and can't reveal a stored value.
package syntaxcheck

import (
	"errors"
	"fmt"
	"net/http"
	"time"

	"ringkv/gateway/formats/strictjson"
	"ringkv/gateway/formats/syntax"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/base/limits"
)

const (
	path = "/syntax/"
	// maxBody has room for two of the largest values that are checked, with JSON's escapes.
	maxBody = 5 * syntax.MaxBytes
	maxWait = 5 * time.Second
)

type result struct {
	Broken bool   `json:"broken"`
	Format string `json:"format,omitempty"`
	Line   int    `json:"line,omitempty"`
	Reason string `json:"reason,omitempty"`
}

type server struct {
	values *httpapi.Values
	// parser admits one check at a time, since parsed YAML takes many times the memory of its text.
	parser *limits.Queue
}

// Mount adds the route, after those of /kv/. A request is admitted like a write of its key.
func Mount(r *httpapi.Router) {
	limit := r.Limits.Declare("syntax_checks", 1, "syntax check of the web page at a time", "add a gateway")
	s := &server{r.Values(), limit.Queue(1, maxWait, "the gateway is busy with other checks: try again in a moment")}
	r.Keys(path).Handle(http.MethodPost, path, httpapi.Keyed(path, s.serve))
}

func (s *server) serve(w http.ResponseWriter, r *http.Request, key string) error {
	memory := s.values.OpenFor(r.Context())
	defer memory.Close()
	most := min(maxBody, s.values.MaxInflight)
	body, err := s.values.ReadInto(memory, w, r, most)
	if err != nil && httpapi.ProblemOf(err).Outcome == httpapi.ValueTooLarge {
		return httpapi.ValueTooLarge.WithDetail(fmt.Sprintf("a check takes at most %d bytes: write the value without one", most))
	} else if err != nil {
		return err
	}
	if err := s.parser.Acquire(r.Context(), 1); err != nil {
		return err
	}
	defer s.parser.Release(1)
	old, value, err := decode(body)
	if err != nil {
		return httpapi.BadRequest.WithDetail(`the body must be like {"old":"…","value":"…"}: ` + err.Error())
	}
	var answer result
	if found, isBroken := errors.AsType[*syntax.Error](syntax.Check(key, old, value)); isBroken {
		answer = result{Broken: true, Format: found.Format, Line: found.Line, Reason: found.Reason}
	}
	return httpapi.JSON(w, http.StatusOK, answer)
}

func decode(body []byte) (old, value []byte, err error) {
	object, _, err := strictjson.First(body)
	if err != nil {
		return nil, nil, err
	}
	err = object.Members([]string{"old", "value"}, false, func(name string, v strictjson.Value) error {
		if name == "old" {
			return v.Text(&old)
		}
		return v.Text(&value)
	})
	if err == nil && value == nil {
		err = errors.New(`"value" is missing`)
	}
	return old, value, err
}
