package history

import (
	"maps"
	"net/http"
	"slices"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/historyquery"
	"ringkv/gateway/core/ownership"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/record"
)

var errOwnersHidden = httpapi.Forbidden.WithDetail("the folders' earlier owners need a token that may read " + record.FoldersKey +
	", and all folders that it has named")

// serveOwners sends the folders' owners at a time, and after each later move. They tell a backup at which times a folder's
// history has ended.
func (s *server) serveOwners(w http.ResponseWriter, r *http.Request, client authz.Client, sinceText string) error {
	since, err := s.parsePointInTime(sinceText)
	if err != nil {
		return err
	}
	if err := client.May(r.Context(), authz.Read, record.FoldersKey); err != nil {
		return err
	}
	tables, err := historyquery.TablesSince(r.Context(), s.source, since)
	if err != nil {
		return clientError(err)
	}
	var owners []ownership.Entries
	folders := ownership.Entries{}
	for _, t := range tables {
		owners = append(owners, t.Folders)
		maps.Copy(folders, t.Folders)
	}
	delete(folders, "")
	names := slices.Sorted(maps.Keys(folders))
	readable, err := client.Readable(r.Context(), names)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(names, func(name string) bool { return readable[name].Denied() }) {
		return errOwnersHidden
	}
	w.Header().Set("Cache-Control", "no-store")
	return httpapi.JSON(w, http.StatusOK, map[string][]ownership.Entries{"owners": slices.CompactFunc(owners, maps.Equal)})
}
