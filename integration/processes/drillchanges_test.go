//go:build integration && linux

package processes

import (
	"errors"
	"maps"
	"regexp"
	"strings"
	"time"

	"ringkv/hashring/protocol/asof"
)

// This file has the drill's steps for rm -r, cp and mv. Each goes on with the undo that its command prints.

// bystanders change no setting, so the model knows which values a command copies, and which its undo brings back.
var bystanders = []drillClient{(*drill).transfer, (*drill).contend, (*drill).resign}

// removeFolder deletes a subfolder of settings, or a whole folder with its accounts and locks.
func (d *drill) removeFolder() bool {
	folder := d.preferRingkvs()
	prefix, clients := folder+"db/", bystanders
	if d.rng.IntN(2) == 0 {
		prefix, clients = folder, []drillClient{func(*drill, string) {}} // programs are killed all the same
	}
	undone := d.changeAndUndo(drillCommand{line: "rm -r -yes " + prefix, folder: folder, clients: clients,
		effect: func(key string, found drillValue, _ time.Time) (drillValue, drillCount) {
			switch {
			case !strings.HasPrefix(key, prefix), !found.exists(), d.inConsul[folder]:
				return found, notCounted
			case found.Session != "":
				return found, countRefused
			}
			return drillValue{}, countChanged
		}}, folder)
	if d.keys.checkSums([]string{folder}) != nil {
		d.fill(folder)
		d.expectKeys()
	}
	return undone
}

// copyKeys runs cp or mv on one setting, or on a subfolder of settings.
func (d *drill) copyKeys(verb string, recursive bool) bool {
	source, target := d.preferRingkvs(), d.preferRingkvs()
	for recursive && target == source {
		target = d.preferRingkvs()
	}
	names := d.rng.Perm(len(settingNames))
	from, to := source+settingNames[names[0]], target+settingNames[names[1]]
	if recursive {
		from, to = source+"db/", target+"db/"
	}
	c := drillCommand{line: verb + " -yes -replace " + flagIf(recursive, "-r") + " " + from + " " + to, clients: bystanders,
		effect: func(key string, found drillValue, at time.Time) (drillValue, drillCount) {
			name, isTarget := strings.CutPrefix(key, to)
			switch copied := d.keys[from+name]; {
			case d.inConsul[source], d.inConsul[target]:
			case verb == "mv" && strings.HasPrefix(key, from) && found.exists():
				return drillValue{}, countChanged
			case !isTarget, !copied.exists(), copied.expiredAt(at), copied == found:
			case verb == "mv": // it counts the sources
				return copied, notCounted
			default:
				return copied, countChanged
			}
			return found, notCounted
		}}
	return d.changeAndUndo(c, source, target)
}

// preferRingkvs picks a folder, and lets clients change it. As a rule, it is ringkv's by then.
func (d *drill) preferRingkvs() string {
	folder := pick(d.rng, drillFolders)
	if d.inConsul[folder] && d.rng.IntN(4) > 0 {
		d.moveFolder(folder)
	}
	d.work(folder, allClients, 4)
	d.expectKeys()
	return folder
}

var printedUndo = regexp.MustCompile(`(?m)^  ringkv undo -gateway \S+ (.*)$`)

// changeAndUndo runs a command on some folders, lets clients work there, and runs the undo that the command has
// printed. It reports whether that has changed a key.
func (d *drill) changeAndUndo(c drillCommand, folders ...string) bool {
	var before drillKeys
	var result drillResult
	c.atomic, c.refusal = true, "there is no key|Consul"
	c.inspect = func(r drillResult) error {
		before, result = maps.Clone(d.keys), r
		if len(r.changed) > 0 && !printedUndo.MatchString(r.output) && !r.says("has no history") {
			return errors.New("it prints no undo")
		}
		return nil
	}
	if !d.carryOut(c) || !printedUndo.MatchString(result.output) {
		return false
	}
	for _, v := range before {
		if v.expiredAt(result.ended) { // the command may have changed this key, or not
			return false
		}
	}
	written := drillKeys{}
	for _, key := range result.changed {
		written[key] = result.keys[key]
	}
	undo := drillCommand{line: "undo -yes " + printedUndo.FindStringSubmatch(result.output)[1], folder: folders[0],
		clients: clientsWithoutBank, atomic: true, refusal: "not all keys can go back",
		effect: func(key string, found drillValue, at time.Time) (drillValue, drillCount) {
			switch stored, isOwn := written[key]; {
			case !isOwn, found == before[key]:
				return found, notCounted
			case found != stored, before[key].expiredAt(at):
				return found, countRefused
			}
			return before[key], countChanged
		}}
	for _, folder := range folders {
		d.work(folder, clientsWithoutBank, 1)
		if result.began.Before(d.historyBegin(folder).Add(2 * asof.Skew)) {
			undo.refusal += "|doesn't reach that far back"
		}
	}
	d.expectKeys()
	return d.carryOut(undo)
}
