package clitest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
)

// A ClockedGateway sends a Date that differs from the local time.
type ClockedGateway struct {
	http.RoundTripper
	Ahead time.Duration
}

func (g ClockedGateway) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := g.RoundTripper.RoundTrip(r)
	if err == nil {
		resp.Header.Set("Date", time.Now().Add(g.Ahead).UTC().Format(http.TimeFormat))
	}
	return resp, err
}

// ScriptedFolders starts a gateway that gives these responses to /folders, such as "200 {}", in order. It
// hangs up for an empty one. The function returns the requests so far.
func ScriptedFolders(t *testing.T, responses ...string) func() []string {
	var mu sync.Mutex
	var requests []string
	gateway := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/status" {
			Refuse(w, http.StatusForbidden, "forbidden")
			return
		}
		mu.Lock()
		defer mu.Unlock()
		requests = append(requests, r.Method+" "+r.RequestURI)
		if len(requests) > len(responses) || responses[len(requests)-1] == "" {
			panic(http.ErrAbortHandler)
		}
		text, status := responses[len(requests)-1], 0
		_, _ = fmt.Sscan(text, &status)
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(status)
		_, _ = fmt.Fprintln(w, strings.ReplaceAll(text[4:], "\n", ""))
	}))
	t.Cleanup(gateway.Close)
	SetGateway(t, gateway.URL)
	return func() []string {
		mu.Lock()
		defer mu.Unlock()
		return slices.Clone(requests)
	}
}

// A HandlerTransport serves requests without a network.
type HandlerTransport http.HandlerFunc

func (h HandlerTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if trace := httptrace.ContextClientTrace(r.Context()); trace != nil {
		trace.GotConn(httptrace.GotConnInfo{})
	}
	w := httptest.NewRecorder()
	h(w, r)
	return w.Result(), nil
}

// Lost is the status with which a script drops the connection, and 0 that with which it refuses one.
const Lost = -1

// A Script answers requests in place of a gateway.
type Script func(r *http.Request, body string) (status int, answer io.Reader)

func (s Script) RoundTrip(r *http.Request) (*http.Response, error) {
	body, err := io.ReadAll(r.Body)
	httptrace.ContextClientTrace(r.Context()).GetConn(r.Host)
	status, answer := s(r, string(body))
	if status == 0 {
		return nil, errors.New("connection refused")
	}
	if httptrace.ContextClientTrace(r.Context()).GotConn(httptrace.GotConnInfo{}); status == Lost {
		return nil, io.ErrUnexpectedEOF
	}
	header := http.Header{}
	if text, ok := answer.(HTMLPage); ok {
		header.Set("Content-Type", "text/html")
		answer = text.Reader
	}
	return &http.Response{StatusCode: status, Status: http.StatusText(status), Header: header,
		Body: io.NopCloser(answer)}, err
}

// A HTMLPage is an answer for people.
type HTMLPage struct{ io.Reader }

// Play runs a command with a scripted gateway. It returns what the command prints, its error, and
// how long it took.
func Play(t *testing.T, c cli.Command, args []string, s Script) (
	out string, took time.Duration, err error,
) {
	return PlayOver(t, s, c, args...)
}

func PlayOver(t *testing.T, gw http.RoundTripper, c cli.Command, args ...string) (
	out string, took time.Duration, err error,
) {
	synctest.Test(t, func(t *testing.T) {
		gateway, cerr := client.New(ProgramOf(t).Console, "gw", "secret")
		if cerr != nil {
			t.Fatal(cerr)
		}
		gateway.HTTP.Transport = gw
		time.Sleep(12 * time.Hour) // from midnight to noon
		out, took, err = runAt(t, gateway, c, args)
	})
	return out, took, err
}

// runAt runs a command with a given client. Its error is the command's own, not yet a line of text.
func runAt(t *testing.T, gateway *client.Client, c cli.Command, args []string) (out string, took time.Duration, err error) {
	var text strings.Builder
	began := time.Now()
	p := ProgramOf(t)
	p.Console = gateway.Console
	flags, run := c.NewFlags(p)
	if err = flags.Parse(args); err == nil {
		err = run(t.Context(), flags.NewCall(gateway, flags.Args(), &text))
	}
	return text.String(), time.Since(began), err
}

func ExportLine(n int) string { return fmt.Sprintf("{\"key\":\"%d\",\"value\":\"\"}\n", n) }

// BreakOff is an answer that ends within a line.
func BreakOff(text string) io.Reader {
	return io.MultiReader(strings.NewReader(text+`{"key":"`), iotest.ErrReader(io.ErrUnexpectedEOF))
}

// A Silence is a body that never comes.
type Silence struct{ context.Context }

func (s Silence) Read([]byte) (int, error) {
	<-s.Done()
	return 0, s.Err()
}

const BusyReport = `{"seconds":10,"gateways":12,"silent":[],"requests_per_second":1840.4,"keys":[` +
	`{"key":"app/flags","reads_per_second":1210,"writes_per_second":0,"bytes_per_second":3250000,` +
	`"client":"10.0.4.7 consul-template/0.41","client_requests_per_second":1190},` +
	`{"key":"a\u001b[2J","reads_per_second":0,"writes_per_second":0.3,"bytes_per_second":12,` +
	`"client":"10.0.4.8 b\u202e","client_requests_per_second":0.3}],"folders":[` +
	`{"folder":"","reads_per_second":2,"writes_per_second":0,"bytes_per_second":0,` +
	`"client":"10.0.4.8","client_requests_per_second":1}],"clients":[` +
	`{"address":"10.0.4.7","user_agent":"consul-template/0.41","token":"web\n","requests_per_second":1190,` +
	`"bytes_per_second":2048},{"address":"10.0.4.8","user_agent":"","token":"","requests_per_second":1}],"holders":[` +
	`{"address":"10.0.4.9","user_agent":"leak\n","token":"","connections":4210,"waiting":4200,"inflight_bytes":1048576}]}`
