package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"path"
	"strings"
	"sync/atomic"
	"unicode"
	"unicode/utf8"

	"ringkv/gateway/settings"
)

// This file has what get, put, ls and rm share.
//
// They use Consul's API, /v1/kv/, so that a name means the same key as for `consul kv`, even if
// -consul-keys keeps that key in Consul. At /kv/ it would be another key, which no client of Consul
// ever sees. Only names that Consul's API can't express, such as a//b, go to /kv/.

const consulKV = "/v1/kv/"

// keyPath returns the path of a key, not encoded.
func keyPath(key string) string {
	if isConsulName(key) {
		return consulKV + key
	}
	return "/kv/" + key
}

// isConsulName reports whether Consul's API takes a name as it is. It cleans some names, which
// makes them other keys, and refuses others: gateway/consulkv/key.go has the rules.
func isConsulName(name string) bool {
	if decoded, err := url.PathUnescape(name); err == nil && decoded != name &&
		(strings.Contains(decoded, "..") || strings.Contains(decoded, " ")) {
		return false
	}
	return path.Clean(consulKV+name) == strings.TrimSuffix(consulKV+name, "/") &&
		strings.Trim(name, " ") == name && utf8.ValidString(name) &&
		!strings.ContainsFunc(name, func(r rune) bool { return !unicode.IsPrint(r) })
}

// onKey wraps a command that works on one key with the checks that come first.
func onKey(run func(context.Context, call) error) func(context.Context, call) error {
	return func(ctx context.Context, c call) error {
		if c.arg() == "" {
			return &settings.UsageError{Problem: "KEY is empty: is a variable of the shell not set?"}
		}
		if err := c.gateway.checkIsGateway(ctx); err != nil {
			return err
		}
		return run(ctx, c)
	}
}

// checkIsGateway returns an error unless a gateway or a node answers, healthy or not. A Consul agent
// serves /v1/kv/ too, so a wrong address would otherwise succeed, on Consul's keys.
func (c *client) checkIsGateway(ctx context.Context) error {
	_, err := c.healthHeader(ctx)
	return err
}

// healthHeader is checkIsGateway, and returns the header of the response.
func (c *client) healthHeader(ctx context.Context) (http.Header, error) {
	resp, err := c.do(ctx, request{method: http.MethodHead, path: "/health-check"})
	if err != nil {
		return nil, c.noResponse(ctx, err)
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusNotFound {
		return nil, fmt.Errorf("%s is no gateway of ringkv, but perhaps a Consul agent: name a gateway "+
			"with -gateway or RINGKV_GATEWAY", c)
	}
	return resp.Header, nil
}

// openValue requests the value of a key. It returns errNoKey if there is none.
func (c *client) openValue(ctx context.Context, key string) (*http.Response, error) {
	resp, err := c.fetch(ctx, request{path: keyPath(key), query: url.Values{"raw": {""}}})
	if f, ok := errors.AsType[*failure](err); ok && f.missing {
		return nil, errNoKey
	}
	return resp, err
}

var errNoKey = errors.New("there is no key")

// checkExists returns nil if a key has a value, and errNoKey if it has none.
func (c *client) checkExists(ctx context.Context, key string) error {
	return c.retry(ctx, func() (bool, error) {
		resp, err := c.openValue(ctx, key)
		if err == nil {
			defer resp.Body.Close()
		}
		return false, err
	})
}

// explainNoKey returns the error for an argument that is no key, with the likeliest next step.
func (c call) explainNoKey(ctx context.Context) error {
	advice, folder := c.leadingSlashAdvice(), strings.TrimSuffix(c.arg(), "/")+"/"
	if isFolder, _ := c.gateway.hasKeysBelow(ctx, folder); isFolder { // it is only for the advice
		advice = ". It is a folder: ringkv ls " + printable(folder) + " lists its keys"
	} else if advice == "" {
		advice = ". ringkv ls lists the keys, and ringkv log shows whether this one was deleted"
	}
	return fmt.Errorf("%w %s at %s%s", errNoKey, printable(c.arg()), c.gateway, advice)
}

// write sends a PUT or a DELETE. It retries only while no attempt can have had an effect: a repeated
// write might overwrite what someone else has written after the first.
func (c *client) write(ctx context.Context, r request) error {
	return c.retry(ctx, func() (bool, error) {
		var connected atomic.Bool
		traced := httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
			GotConn: func(httptrace.GotConnInfo) { connected.Store(true) }})
		_, err := c.fetchJSON(traced, r, new(any))
		if f, ok := errors.AsType[*failure](err); err == nil || ok && f.noEffect || !connected.Load() {
			return false, err
		}
		return false, fmt.Errorf("the outcome is unknown: the change may have happened, or may still "+
			"happen. Check with ringkv get, or repeat the command. The cause: %v", err)
	})
}
