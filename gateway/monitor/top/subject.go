package top

import (
	"net/http"
	"strings"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/httpapi"
)

// A subject is what a request reads or writes. Its name may be invalid. It is normalized as by its route, since a report
// is authorized by these names, and a rule that denies app/secret/ doesn't match app//secret/.
type subject struct {
	kind kind
	name string
}

type kind uint8

const (
	unnamed kind = iota // the keys are in the request's body
	oneKey
	prefix // all keys that begin with the name
)

// pastRoutes is how the routes of point-in-time reads begin.
const pastRoutes = "/at/TIME"

// subjectFinder returns the function that finds the subject of a route's requests, or nil if the route isn't
// about keys.
func subjectFinder(route string) func(httpapi.Exchange) subject {
	switch strings.TrimPrefix(route, pastRoutes) {
	case "/kv":
		return func(e httpapi.Exchange) subject { return subject{oneKey, nameInPath(e)} }
	case "/v1/kv":
		return consulSubject
	case "/list", "/apply":
		return folderSubject
	case "/mirrors":
		return mirrorSubject
	case "/watch", "/log", "/undo":
		return keyOrFolder
	case "/export", "/du":
		return func(e httpapi.Exchange) subject {
			name, _ := e.Parameter("prefix")
			return subject{prefix, name}
		}
	case "/v1/txn", "/import":
		return func(httpapi.Exchange) subject { return subject{} }
	}
	return nil
}

// nameInPath returns the rest of the path behind the route or, if there is none, the parameter key.
func nameInPath(e httpapi.Exchange) string {
	name := strings.TrimPrefix(e.Request.URL.Path, strings.TrimPrefix(e.Route, pastRoutes))
	if name = strings.TrimPrefix(name, "/"); name == "" {
		name, _ = e.Parameter("key")
	}
	return name
}

func consulSubject(e httpapi.Exchange) subject {
	_, recurse := e.Parameter("recurse")
	_, keys := e.Parameter("keys")
	name := nameInPath(e)
	if name != "" {
		name = strings.TrimPrefix(httpapi.CleanPath(name), "/")
	}
	if method := e.Request.Method; (recurse && method != http.MethodPut) || (keys && method == http.MethodGet) {
		return subject{prefix, name}
	}
	return subject{oneKey, name}
}

func folderSubject(e httpapi.Exchange) subject {
	name := nameInPath(e)
	if name != "" && !strings.HasSuffix(name, "/") {
		name += "/"
	}
	return subject{prefix, name}
}

// mirrorSubject returns the folder of a mirror's step. The list of the checkpoints is about no folder.
func mirrorSubject(e httpapi.Exchange) subject {
	if e.Request.Method != http.MethodPost {
		return subject{}
	}
	return folderSubject(e)
}

func keyOrFolder(e httpapi.Exchange) subject {
	name := nameInPath(e)
	if name == "" || strings.HasSuffix(name, "/") {
		return subject{prefix, name}
	}
	return subject{oneKey, name}
}

func isWrite(e httpapi.Exchange) bool {
	if e.Request.Method == http.MethodPost {
		value, given := e.Parameter("dry-run")
		dryRun, _ := httpapi.FlagValue(value) // the route refuses an invalid value
		return !given || !dryRun
	}
	return e.Request.Method == http.MethodPut || e.Request.Method == http.MethodDelete
}

// bytesOf returns the size of both bodies of an exchange.
func bytesOf(e httpapi.Exchange) int64 {
	switch {
	case e.Route == "/watch": // the bytes of hours would count for the second in which the stream ends
		return 0
	case e.Status >= http.StatusBadRequest || !isWrite(e): // the announced body may never have been read
		return int64(e.Sent)
	}
	return int64(e.Sent) + max(e.Request.ContentLength, 0)
}

func operationOf(op *consul.KVTxnOp) (_ subject, write bool) {
	switch op.Verb {
	case consul.KVGetTree, consul.KVDeleteTree:
		return subject{prefix, op.Key}, op.Verb == consul.KVDeleteTree
	case consul.KVGet, consul.KVGetOrEmpty, consul.KVCheckIndex, consul.KVCheckSession, consul.KVCheckNotExists:
		return subject{oneKey, op.Key}, false
	}
	return subject{oneKey, op.Key}, true
}

// KindOf reports whether an operation of a transaction names a prefix, and whether it writes.
func KindOf(op *consul.KVTxnOp) (isPrefix, isWrite bool) {
	about, isWrite := operationOf(op)
	return about.kind == prefix, isWrite
}
