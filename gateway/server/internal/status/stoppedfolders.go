package status

import (
	"fmt"
	"net/http"
	"slices"

	"ringkv/gateway/monitor/diagnosis"
)

// stoppedFoldersTodo returns the status entries for stopped folders. It names only those that the client of r may read.
func (o *overview) stoppedFoldersTodo(r *http.Request, stopped []diagnosis.StoppedFolder) (todo []diagnosis.Todo) {
	const stopClient = ". If a client runs wild, find it with ringkv top, and stop it"
	if len(stopped) == 0 {
		return nil
	}
	folders := map[string]string{}
	for _, s := range stopped {
		folders[s.Folder] = ""
	}
	delete(folders, "")
	readable := readableLocks(o.router, r, folders)
	for _, s := range stopped {
		what := "a folder that your token may not read takes no new keys"
		switch {
		case s.Folder == "":
			what = "the top level takes no new keys or folders"
		case slices.Contains(readable, s.Folder):
			what = fmt.Sprintf("the folder %.200q takes no new keys", s.Folder)
		}
		entry := diagnosis.Todo{Trouble: what + ", since " + s.Cause, Do: s.Room + stopClient}
		if !slices.Contains(todo, entry) {
			todo = append(todo, entry)
		}
	}
	return todo
}
