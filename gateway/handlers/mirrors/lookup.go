package mirrors

import (
	"encoding/json"
	"net/http"
	"net/url"
	"slices"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/formats/checkpoint"
	"ringkv/gateway/handlers/apply"
	"ringkv/gateway/httpapi"
)

// lookUp responds with the checkpoint.Entries of some keys. They are no snapshot, since a step checks their versions.
func (h handlers) lookUp(w http.ResponseWriter, r *http.Request, client authz.Client, folder string, parameters url.Values) error {
	q, err := checkpoint.ParseLookUp(parameters)
	if err != nil {
		return httpapi.BadRequest.WithDetail(err.Error())
	}
	names := q.Keys(folder)
	for _, name := range names {
		if err := httpapi.CheckStorable(name); err != nil {
			return err
		}
	}
	keys, err := client.Keys(r.Context(), authz.Read, names)
	if err != nil {
		return err
	}
	if i := slices.IndexFunc(keys, authz.Key.Denied); i >= 0 {
		return apply.About(names[i], client.Lacks(authz.Read, names[i]))
	}
	list, err := authz.ListOf(keys)
	if err != nil {
		return err
	}
	memory := h.router.Values().OpenFor(r.Context())
	defer memory.Close()
	found := checkpoint.Entries{Keys: make([]checkpoint.Entry, 0, len(names))}
	for batch, err := range h.Keys.NewFetcher(memory, authz.FetchOptions{}).Batches(r.Context(), list) {
		if err != nil {
			return err
		}
		for _, k := range batch {
			entry := checkpoint.Entry{Key: k.Key}
			if rec := *k.Record; rec.Exists() {
				rec.Key = k.Key
				entry = checkpoint.EntryOf(rec)
			}
			found.Keys = append(found.Keys, entry)
		}
	}
	body, _ := json.Marshal(found) // never fails for this type
	return httpapi.RawJSON(w, http.StatusOK, body)
}
