package httpapi

import (
	"net/http"
	"net/url"
	"slices"
	"strings"
)

// InConsulHeader names what a response about many keys leaves out because Consul has it: prefixes, suffixes that
// begin with *, or * for all keys. They are percent-encoded, and separated by commas.
const InConsulHeader = "Ringkv-In-Consul"

// maxLeftOut bounds the names in that header. If there are more, the last one is "...".
const maxLeftOut = 5

// NoteLeftOut sets InConsulHeader for the keys with a prefix. Call it once the client is known to have the right to
// read them. It reports whether ringkv may have old copies of such keys.
func (r *Router) NoteLeftOut(w http.ResponseWriter, req *http.Request, prefix string) (oldCopies bool, err error) {
	if r.Owners == nil {
		return false, nil
	}
	moving, pinned, err := r.Owners.InConsul(req.Context(), prefix)
	SetLeftOut(w, slices.Concat(moving, pinned))
	return len(moving) > 0, err
}

// SetLeftOut sets InConsulHeader, unless there are no names. It overwrites them.
func SetLeftOut(w http.ResponseWriter, names []string) {
	if len(names) > maxLeftOut {
		names = append(names[:maxLeftOut], "...")
	}
	for i, name := range names {
		if names[i] = strings.NewReplacer("%2F", "/", "%2A", "*").Replace(url.PathEscape(name)); name == "" {
			names[i] = "*"
		}
	}
	if len(names) > 0 {
		w.Header().Set(InConsulHeader, strings.Join(names, ","))
	}
}
