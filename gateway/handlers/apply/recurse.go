package apply

import (
	"errors"
	"net/http"
	"slices"
	"strings"
	"unicode/utf8"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/formats/changeset"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/record"
)

// This file serves ?recurse, which deletes a folder of any size at one moment, as DELETE ?recurse of Consul's API does. But
// it leaves the keys alone that its client hasn't seen, and returns the version for an undo.

// maxFolderDeletionBytes has space for the longest body, if JSON escapes each byte of its keys.
const maxFolderDeletionBytes = 6*record.MaxSparedBytes + 64*record.MaxSeenVersions

// serveRecurse serves a request with ?recurse.
func (s *Server) serveRecurse(w http.ResponseWriter, r *http.Request) error {
	folder, dryRun, err := ParseURL(r, Route{Path: applyPath, Parameters: []string{changeset.Recurse}})
	if err != nil {
		return err
	}
	if folder == "" {
		return httpapi.BadKey.WithDetail("?" + changeset.Recurse + " needs a folder, such as " + applyPath + "app/")
	}
	if len(folder) > httpapi.MaxKey || !utf8.ValidString(folder) { // the decision's JSON would name another folder
		return httpapi.CheckKey(folder)
	}
	client, err := s.router.ValidGuard(r)
	if err != nil {
		return err
	}
	memory := s.values.OpenFor(r.Context())
	defer memory.Close()
	body, err := s.values.ReadInto(memory, w, r, min(maxFolderDeletionBytes, s.values.MaxInflight))
	if err != nil {
		return err
	}
	seen, err := changeset.DecodeFolderDeletion(body)
	if err != nil {
		return httpapi.BadRequest.WithDetail(`the body must be like {"up_to":"VERSION"}: ` + err.Error())
	}
	if seen.UpTo.IsZero() && !dryRun {
		return httpapi.BadRequest.WithDetail(`the body needs "up_to", the newest version to delete`)
	}
	if i := slices.IndexFunc(seen.Keep, func(key string) bool { return !strings.HasPrefix(key, folder) }); i >= 0 {
		return About(seen.Keep[i], errOutsideFolder)
	}
	prefix, err := client.Tree(r.Context(), folder)
	if err != nil {
		return err
	}
	now := s.router.Now()
	deletion, err := s.store.DeleteTree(r.Context(), prefix, treeDeletion(seen, dryRun), now)
	switch {
	case errors.Is(err, authz.ErrUpgrading): // a retry wouldn't help
		return httpapi.NotSupported.WithDetail("?" + changeset.Recurse + " needs the cluster's upgrade to be final")
	case err != nil:
		return err
	case dryRun:
		return httpapi.JSON(w, http.StatusOK, changeset.FolderResult{Success: true, Now: record.At(now)})
	}
	return httpapi.JSON(w, http.StatusOK, changeset.FolderResult{Success: true, Version: deletion.Version, Kept: deletion.Spared})
}

func treeDeletion(seen changeset.FolderDeletion, dryRun bool) authz.TreeDeletion {
	return authz.TreeDeletion{NameAfter: seen.UpTo, Seen: seen.Versions, NameLocked: !seen.IncludeLocked, DryRun: dryRun,
		Decide: func(named []string) (spared []string, _ error) {
			spared = slices.Concat(named, seen.Keep)
			slices.Sort(spared)
			spared = slices.Compact(spared)
			if !changeset.CanKeep(spared) {
				return nil, authz.ErrTooManyNamed
			}
			return spared, nil
		}}
}
