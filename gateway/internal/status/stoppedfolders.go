package status

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"unicode"

	"ringkv/gateway/cluster"
)

// stoppedFoldersTodo returns the status entries for stopped folders. It names only those that the client of r may read.
func (o *overview) stoppedFoldersTodo(r *http.Request, stopped []cluster.StoppedFolder) (todo []cluster.Todo) {
	const stopClient = "if a client runs wild, find it with ringkv top, and stop it. Then delete its keys"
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
		what, command := "a folder that your token may not read takes no new keys", ""
		switch {
		case s.Folder == "":
			what = "the top level takes no new keys or folders"
		case slices.Contains(readable, s.Folder):
			what, command = fmt.Sprintf("the folder %.200q takes no new keys", s.Folder), removeCommand(s.Folder)
		}
		entry := cluster.Todo{Trouble: what + ", since " + s.Cause,
			Do: stopClient + command + ". If the keys are wanted, " + s.Room}
		if !slices.Contains(todo, entry) {
			todo = append(todo, entry)
		}
	}
	return todo
}

// removeCommand returns the words that give the command to delete a folder. They are empty if the folder's name can't
// be pasted into a shell within single quotes, or if the status would break the line within it.
func removeCommand(folder string) string {
	isUnsafe := func(r rune) bool { return !unicode.IsPrint(r) || r == '\'' }
	if strings.ContainsFunc(folder, isUnsafe) || strings.HasPrefix(folder, "-") || strings.Contains(folder, ". ") {
		return ""
	}
	return " with ringkv rm -r '" + folder + "', which asks first"
}
