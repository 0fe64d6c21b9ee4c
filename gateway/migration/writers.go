package migration

import "net/http"

// These are the methods of this package's response writers that others find by type assertions.
type (
	beginReporter interface{ Written() bool }               // for httpapi.Begun
	unwrapper     interface{ Unwrap() http.ResponseWriter } // for http.ResponseController
)

var (
	_ beginReporter = (*checkedWriter)(nil)
	_ beginReporter = (*guardedWriter)(nil)
	_ beginReporter = (*pipe)(nil)
	_ unwrapper     = (*checkedWriter)(nil)
	_ unwrapper     = (*guardedWriter)(nil)
	_ http.Flusher  = (*checkedWriter)(nil)
)
