//go:build integration && linux

package processes

import (
	"cmp"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"ringkv/hashring/protocol/asof"
	"ringkv/integration/harness/load"
)

// A drillStep is something that the operator does. take reports whether it has had an effect.
type drillStep struct {
	name string
	take func(*drill) bool
}

// drillSteps come in rounds, each in a new order.
var drillSteps = []drillStep{
	{"backup", (*drill).backUp},
	{"restore", func(d *drill) bool { return d.restore(false) }},
	{"restore -replace", func(d *drill) bool { return d.restore(true) }},
	{"import", func(d *drill) bool { return d.importFile(false) }},
	{"import -replace", func(d *drill) bool { return d.importFile(true) }},
	{"undo", func(d *drill) bool { return d.undo(true) }},
	{"undo -key-by-key", func(d *drill) bool { return d.undo(false) }},
	{"apply", func(d *drill) bool { return d.apply(false) }},
	{"apply -delete", func(d *drill) bool { return d.apply(true) }},
	{"rm -r", (*drill).removeFolder},
	{"cp", func(d *drill) bool { return d.copyKeys("cp", false) }},
	{"cp -r", func(d *drill) bool { return d.copyKeys("cp", true) }},
	{"mv", func(d *drill) bool { return d.copyKeys("mv", false) }},
	{"mv -r", func(d *drill) bool { return d.copyKeys("mv", true) }},
	{"adopt", func(d *drill) bool { return d.moveAny("adopt") }},
	{"release", func(d *drill) bool { return d.moveAny("release") }},
	{"undo of a ttl", (*drill).undoTTL},
	{"restart a node", func(d *drill) bool { return d.restartOne(d.Nodes()) }},
	{"restart a gateway", func(d *drill) bool { return d.restartOne(d.Gateways()) }},
	{"restore a snapshot of Consul", (*drill).restoreConsul},
	{"lose all nodes, now and then", func(d *drill) bool { return d.rng.IntN(3) == 0 && d.loseCluster() }},
}

// prepare picks the folder for a command, and lets clients change it. As a rule, ringkv has a part of it.
func (d *drill) prepare(last ...drillClient) (folder string) {
	folder = pick(d.rng, append([]string{"mix/"}, drillFolders...))
	if d.isConsuls(folder) && d.rng.IntN(4) > 0 {
		folder = drillFolders[0]
	}
	d.work(folder, allClients, 6)
	d.work(folder, last, 2*len(last))
	d.expectKeys()
	return folder
}

// consulsIn returns the folders below a prefix that are in Consul.
func (d *drill) consulsIn(prefix string) []string {
	return slices.DeleteFunc(foldersIn(prefix), func(folder string) bool { return !d.inConsul[folder] })
}

func (d *drill) isConsuls(prefix string) bool {
	return slices.Equal(d.consulsIn(prefix), foldersIn(prefix))
}

func flagIf(set bool, flag string) string {
	if set {
		return flag
	}
	return ""
}

func (d *drill) undo(atomic bool) bool {
	folder, to := d.prepare(), d.moments[d.rng.IntN(len(d.moments))]
	if to.time.Before(d.historyBegin(folder)) && d.rng.IntN(4) > 0 {
		to = d.moments[len(d.moments)-1]
	}
	return d.undoTo(to, folder, atomic)
}

// historyBegin returns the time from which all folders below a prefix have a history.
func (d *drill) historyBegin(prefix string) (begin time.Time) {
	for _, folder := range foldersIn(prefix) {
		if d.historySince[folder].After(begin) {
			begin = d.historySince[folder]
		}
	}
	return begin
}

func (d *drill) undoTo(to drillSnapshot, folder string, atomic bool) bool {
	c := drillCommand{folder: folder, clients: allClients, atomic: atomic, omits: d.consulsIn(folder),
		line: fmt.Sprintf("undo -yes %s -to %s %s", flagIf(!atomic, "-key-by-key"),
			to.time.Format(time.RFC3339Nano), folder),
		effect: func(key string, found drillValue, at time.Time) (drillValue, drillCount) {
			was := to.keys[key]
			was.Session = ""
			switch {
			case !strings.HasPrefix(key, folder), d.inConsul[folderOf(key)], found.Session != "",
				strings.HasSuffix(key, memberName), found == was:
				return found, notCounted
			case was.expiredAt(at):
				return found, countRefused
			}
			return was, countChanged
		}}
	if !atomic {
		c.clients = clientsWithoutBank
	}
	if d.isConsuls(folder) {
		c.refusal = "Consul"
	} else if to.time.Before(d.historyBegin(folder).Add(2 * asof.Skew)) {
		c.refusal = "doesn't reach that far back"
	}
	return d.carryOut(c)
}

// apply publishes some settings, of which some are unchanged. With -delete, it also opens the accounts anew.
func (d *drill) apply(deletes bool) bool {
	folder, dir, files := d.prepare(), d.t.TempDir(), map[string]string{}
	for _, f := range foldersIn(folder) {
		if d.inConsul[f] && !d.isConsuls(folder) {
			continue
		}
		for _, i := range d.rng.Perm(len(settingNames))[:3] {
			key := f + settingNames[i]
			if files[key] = d.keys[key].Value; files[key] == "" || d.rng.IntN(3) > 0 {
				files[key] = d.newValue().Value
			}
		}
		if d.rng.IntN(4) == 0 {
			files[f+leaderName] = d.newValue().Value
		}
		for i := 0; deletes && i < len(accountNames); i++ {
			files[f+accountNames[i]] = fmt.Sprint(balance)
		}
	}
	for key, value := range files {
		d.writeFile(filepath.Join(dir, strings.TrimPrefix(key, folder)), value)
	}
	c := drillCommand{line: fmt.Sprintf("apply -yes %s %s %s", flagIf(deletes, "-delete -as-is"), dir, folder),
		folder: folder, clients: allClients, atomic: true,
		effect: func(key string, found drillValue, _ time.Time) (drillValue, drillCount) {
			next := found
			if value, hasFile := files[key]; hasFile && (found.Session != "" || d.inConsul[folderOf(key)]) {
				return found, countRefused
			} else if hasFile {
				next = drillValue{Value: value, Flags: found.Flags}
			} else if deletes && strings.HasPrefix(key, folder) && found.Session == "" && !d.inConsul[folderOf(key)] {
				next = drillValue{}
			}
			if next == found {
				return found, notCounted
			}
			return next, countChanged
		}}
	if deletes {
		c.omits = d.consulsIn(folder)
	}
	if d.isConsuls(folder) {
		c.refusal = "Consul"
	}
	return d.carryOut(c)
}

func (d *drill) writeFile(path, text string) {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		d.t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		d.t.Fatal(err)
	}
}

// A drillLine is a line of an export or a backup.
type drillLine struct {
	Key     string `json:"key"`
	Value   string `json:"value"`
	Flags   uint64 `json:"flags,omitempty"`
	Expires int64  `json:"expires,omitempty"`
}

// importFile imports some settings and a leader. Some have an expiry time, which may have passed.
func (d *drill) importFile(replace bool) bool {
	folder, keys, text := d.prepare((*drill).deleteSetting), drillKeys{}, ""
	for _, f := range foldersIn(folder) {
		for i, name := range append([]string{leaderName}, settingNames[d.rng.IntN(2):]...) {
			v := d.newValue()
			if i > 1 && d.rng.IntN(3) == 0 {
				v.Expires = time.Now().Add(d.pickTTL() - time.Duration(d.rng.IntN(2))*time.Minute).Unix()
			}
			line, _ := json.Marshal(drillLine{f + name, v.Value, v.Flags, v.Expires})
			keys[f+name], text = v, text+string(line)+"\n"
		}
	}
	file := filepath.Join(d.t.TempDir(), "keys.jsonl")
	d.writeFile(file, text)
	c := d.storing("import", replace, file, keys)
	c.folder, c.clients = folder, allClients
	return d.carryOut(c)
}

// storing returns a command that stores keys one by one.
func (d *drill) storing(verb string, replace bool, args string, keys drillKeys) drillCommand {
	isEqual := func(a, b drillValue) bool { return a.Value == b.Value && a.Flags == b.Flags && a.Expires == b.Expires }
	c := drillCommand{line: fmt.Sprintf("%s %s %s", verb, flagIf(replace, "-replace"), args),
		effect: func(key string, found drillValue, at time.Time) (drillValue, drillCount) {
			switch v := keys[key]; {
			case !v.exists():
				return found, notCounted
			case v.expiredAt(at):
				return found, countExpired
			case d.inConsul[folderOf(key)], d.lost[folderOf(key)]:
				return found, countForeign
			case verb == "restore" && found.exists() && isEqual(found, v):
				return found, countKept
			case !found.exists(), replace && found.Session == "":
				return v, countStored
			case !isEqual(found, v):
				return found, countDiffers
			case replace:
				return found, countStored
			default:
				return found, countKept
			}
		}}
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		if folder := folderOf(key); (d.inConsul[folder] || d.lost[folder]) && c.omits == nil { // it names one key, and counts all
			c.omits = []string{folder}
		}
	}
	return c
}

// restore takes the newest backup or an older one, and all of it or a folder.
func (d *drill) restore(replace bool) bool {
	d.needBackup()
	folder, i := d.prepare((*drill).deleteSetting), d.rng.IntN(len(d.backups))
	keys, args := maps.Clone(d.backups[i].keys), filepath.Join(d.place, d.backups[i].name)
	only := maps.Clone(keys)
	maps.DeleteFunc(only, func(key string, _ drillValue) bool { return !strings.HasPrefix(key, folder) })
	if len(only) > 0 && d.rng.IntN(2) == 0 {
		keys, args = only, "-only "+folder+" "+args
	}
	c := d.storing("restore", replace, args, keys)
	if c.folder, c.clients = folder, allClients; replace {
		c.clients = clientsWithoutBank
	}
	return d.carryOut(c)
}

func (d *drill) needBackup() {
	load.Eventually(d.t, patience, "there is a backup", func() error {
		if len(d.backups) == 0 && !d.backUp() {
			return errors.New("it is not of one moment")
		}
		return nil
	})
}

// backUp makes a backup, and judges its file. The place keeps the last few that are of one moment.
func (d *drill) backUp() (oneMoment bool) {
	const kept = 3
	d.prepare()
	d.carryOut(drillCommand{line: "backup " + d.place, clients: allClients, effect: noEffect,
		inspect: func(r drillResult) error {
			said := regexp.MustCompile(`(?m)^(\S+): (\d+) keys?( of one moment)?`).FindStringSubmatch(r.output)
			if said == nil {
				return errors.New("it names no file")
			}
			keys, err := readBackup(filepath.Join(d.place, said[1]))
			if err != nil || fmt.Sprint(len(keys)) != said[2] {
				return fmt.Errorf("its file has %d keys (%v)", len(keys), err)
			}
			if oneMoment = said[3] != ""; oneMoment {
				d.backups = append(d.backups[max(0, len(d.backups)-kept):],
					drillSnapshot{name: said[1], time: r.ended, keys: keys})
			}
			return cmp.Or(d.checkBackup(keys, oneMoment, r), r.checkOmissions(d.consulsIn("")))
		}})
	files, _ := filepath.Glob(filepath.Join(d.place, "*"))
	for _, file := range files {
		if !slices.ContainsFunc(d.backups, func(b drillSnapshot) bool { return b.name == filepath.Base(file) }) {
			_ = os.Remove(file) // if it stays, the next restore fails the test
		}
	}
	return oneMoment
}

// checkBackup wants each key of ringkv as it was at some time during r, without locks.
func (d *drill) checkBackup(keys drillKeys, oneMoment bool, r drillResult) error {
	for _, key := range drillKeyNames(keys) {
		allowed := d.states(key)
		if d.inConsul[folderOf(key)] || strings.HasSuffix(key, memberName) {
			allowed = []drillValue{{}}
		}
		if !slices.ContainsFunc(allowed, func(v drillValue) bool { v.Session = ""; return v.allows(keys[key], r) }) {
			return fmt.Errorf("%s is %v in its file, want one of %v without a session", key, keys[key], allowed)
		}
	}
	if !oneMoment {
		return nil
	}
	return keys.checkSums(slices.DeleteFunc(foldersIn(""), func(folder string) bool { return d.inConsul[folder] }))
}

func readBackup(path string) (drillKeys, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	text, err := gzip.NewReader(file)
	if err != nil {
		return nil, err
	}
	keys := drillKeys{}
	for lines := json.NewDecoder(text); lines.More(); {
		var l drillLine
		if err := lines.Decode(&l); err != nil {
			return nil, err
		}
		keys[l.Key] = drillValue{Value: l.Value, Flags: l.Flags, Expires: l.Expires}
	}
	return keys, nil
}

// moveAny adopts or releases a folder. If none is left for that, it first moves one the other way.
func (d *drill) moveAny(verb string) bool {
	folder := pick(d.rng, movingFolders)
	if d.inConsul[folder] != (verb == "adopt") {
		d.moveFolder(folder)
	}
	d.moveFolder(folder)
	return true
}

// moveFolder moves a folder to the other store. If a ttl or the end of a session is in the way, the clients give
// those up.
func (d *drill) moveFolder(folder string) {
	d.work(folder, allClients, 3)
	d.expectKeys()
	fromConsul := d.inConsul[folder]
	c := d.moving(folder)
	c.clients = append([]drillClient{(*drill).contend, (*drill).resign, (*drill).deleteSetting}, movableClients...)
	if d.carryOut(c); d.inConsul[folder] == fromConsul {
		d.dropTTLs(folder)
		c.clients, c.refusal = movableClients, ""
		d.carryOut(c)
	}
	if d.inConsul[folder] == fromConsul {
		d.t.Fatalf("%s has not moved", folder)
	}
}

// moving returns the command that moves a folder to the other store.
func (d *drill) moving(folder string) drillCommand {
	fromConsul := d.inConsul[folder]
	verb := map[bool]string{true: "adopt", false: "release"}[fromConsul]
	if fromConsul {
		verb += " -include-locked" // a gateway that has restarted hasn't seen the holders
	} else {
		verb += " -replace" // a loss or an interrupted release may have left values in Consul
	}
	return drillCommand{line: verb + " -yes -hold 20s " + folder, folder: folder, moves: folder, refusal: "has just|ttl",
		effect: func(key string, found drillValue, _ time.Time) (drillValue, drillCount) {
			if folderOf(key) == folder && found.exists() && d.inConsul[folder] == fromConsul {
				return found, countMoved
			}
			return found, notCounted
		}}
}

// dropTTLs writes the keys that would keep a folder from being released anew.
func (d *drill) dropTTLs(folder string) {
	for _, name := range settingNames {
		if d.keys[folder+name].Expires != 0 {
			d.put(folder+name, d.newValue(), 0)
		}
	}
	d.expectKeys()
}

// undoTTL changes nothing of a key but its expiry time, and undoes that.
func (d *drill) undoTTL() bool {
	folder, v := pick(d.rng, drillFolders), d.newValue()
	if d.inConsul[folder] {
		folder = drillFolders[0]
	}
	key := folder + pick(d.rng, settingNames)
	d.put(key, v, 0)
	d.expectKeys()
	d.noteMoment()
	d.put(key, v, d.pickTTL())
	d.expectKeys()
	return d.undoTo(d.moments[len(d.moments)-1], folder, true)
}

func (d *drill) restartOne(programs []string) bool {
	name := pick(d.rng, programs)
	d.note("stop and start %s", name)
	d.Stop(d.t, name)
	d.work("", allClients, 3)
	d.Start(d.t, name)
	d.WaitWhole(d.t)
	d.expectKeys()
	return true
}

// loseCluster loses all nodes with their disks, and follows "Recovering from the loss of a cluster" in
// deploy/docs/backup.md.
func (d *drill) loseCluster() bool {
	d.needBackup()
	d.prepare()
	d.note("all nodes are lost, and a new cluster is founded")
	d.Kill(d.t, d.Nodes()...)
	for _, gateway := range d.Gateways() {
		d.Stop(d.t, gateway)
	}
	for _, id := range d.Nodes() {
		d.Wipe(d.t, id)
	}
	if _, err := d.Consul.Client.KV().Delete("ringkv/ringkv-node/placement", nil); err != nil {
		d.t.Fatal(err)
	}
	for _, name := range slices.Concat(d.Nodes(), d.Gateways()) {
		d.Start(d.t, name)
	}
	d.WaitWhole(d.t)
	d.openCluster(d.t, "") // the drill reads all keys before and after each command

	for key, v := range d.keys {
		if !d.inConsul[folderOf(key)] {
			delete(d.keys, key)
			if v.Session != "" { // the locks are lost, so their holders have to stop
				d.endSession(v.Session)
			}
		}
	}
	for _, folder := range drillFolders {
		d.historySince[folder] = time.Now()
		d.lost[folder] = slices.Contains(movingFolders, folder) && !d.inConsul[folder]
	}
	d.expectKeys()

	newest := d.backups[len(d.backups)-1]
	for folder := range d.lost {
		d.lost[folder] = d.lost[folder] && d.moved[folder].After(newest.time)
	}
	d.carryOut(d.storing("restore", false, filepath.Join(d.place, newest.name), newest.keys))
	for _, folder := range movingFolders {
		if d.lost[folder] {
			d.settle(folder)
		}
	}
	return true
}

// settle decides about a folder that was adopted after the last backup: it takes Consul's old copies, or
// begins anew in ringkv.
func (d *drill) settle(folder string) {
	verb, keys := pick(d.rng, []string{"release", "adopt"}), drillKeys{}
	d.retry("Consul's copies", func(string) error {
		pairs, _, err := d.Consul.Client.KV().List(folder, nil)
		for _, p := range pairs {
			keys[p.Key] = drillValue{Value: string(p.Value), Flags: p.Flags, Session: p.Session}
		}
		return err
	})
	if d.lost[folder], d.moved[folder] = false, time.Now(); verb == "release" {
		maps.Copy(d.keys, keys)
	}
	d.carryOut(drillCommand{line: verb + " -no-copy -yes " + folder, moves: folder, effect: noEffect})
	if verb == "adopt" && len(keys) > 0 {
		d.carryOut(drillCommand{line: "release -yes " + folder, moves: folder, refusal: "-replace", effect: noEffect})
		if d.inConsul[folder] {
			d.t.Fatalf("release has dropped the only copies of %s unasked", folder)
		}
	}
	if d.events["folders that no backup had"]++; verb == "adopt" || len(keys) == 0 {
		d.fill(folder)
		d.expectKeys()
	}
}
