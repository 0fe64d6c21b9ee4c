package simulation

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"
	"strings"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/monitor/diagnosis"
)

// This file holds the status to its word:
//
//	The status says         The judge
//	N copies                finds each acknowledged write on N disks
//	well or short           reads and writes keys of every slot
//	down                    finds a key that fails
//	N nodes may fail        stops any N, and reads and writes keys of every slot
//	a folder is stopped     writes existing keys in place of new ones
//	what to do              does it. The cluster must then get well

// delay is the documented time that the status may take to notice a fault.
func (s *statusRun) delay() time.Duration { return 3*s.w.plan.upkeep + 10*time.Second }

// judge waits for the documented delay, and checks the status. It tries again only if the cluster has
// changed under its hands: by a new placement, or by a disk that the judge's own writes have filled.
func (s *statusRun) judge() {
	for tries := 1; !s.w.failed(); tries++ {
		placed, _ := s.w.consul.stored()
		s.wait(s.delay())
		status := s.gateway.status()
		s.w.trace.note(s.gateway.name, "the status is %s: %s %v", status.State, status.Summary, status.Todo)
		err := s.checkCopies(status) // first, since reads repair
		if err == nil {
			err = s.checkService(status)
		}
		if refused := s.refused.Swap(nil); refused != nil && err == nil {
			err = s.checkStopIsReported(refused)
		}
		if err == nil {
			return
		}
		time.Sleep(3 * time.Second) // in which nodes check their disks
		now, _ := s.w.consul.stored()
		after := s.gateway.status()
		filled := s.diskSize > 0 && (after.State != status.State || after.MayFail != status.MayFail)
		if (now == placed && !filled) || tries == 4 {
			s.fail("the status was %s, %q, but %v", status.State, status.Summary, err)
		}
	}
}

// checkCopies looks on the disks of the running nodes for each write that is older than the delay.
func (s *statusRun) checkCopies(status diagnosis.Status) error {
	if status.State == diagnosis.Down { // the nodes that answer can't know what the others have acknowledged
		return nil
	}
	want := status.Copies
	if status.State == diagnosis.Well {
		want = replicas
	}
	for _, k := range s.client.keys {
		if k.acked.IsZero() || time.Since(k.acked) < s.delay() {
			continue
		}
		var holders []string
		for _, n := range s.w.nodes {
			if parts := n.look(); parts != nil {
				if rec, _, _, err := parts.data.Local(k.name); err == nil && k.mayHold(string(rec.Value)) {
					holders = append(holders, n.name)
				}
			}
		}
		if len(holders) < want {
			return fmt.Errorf("only %v hold %s, which was acknowledged %v ago", holders, k.name, time.Since(k.acked))
		}
	}
	return nil
}

// checkService compares the state, and the number of nodes that may fail, with what clients get.
func (s *statusRun) checkService(status diagnosis.Status) error {
	err := s.probe()
	if err == nil && status.State == diagnosis.Down {
		err = s.spendReserves()
	}
	switch {
	case status.State != diagnosis.Well && len(status.Todo) == 0:
		return errors.New("it names no cause and nothing to do")
	case status.State == diagnosis.Down && err == nil:
		return fmt.Errorf("keys of all %d slots are read and written", len(s.client.slots))
	case status.State == diagnosis.Down && len(s.impaired) == 0:
		return s.checkRefusals()
	case status.State == diagnosis.Down:
		return nil
	case err != nil || status.MayFail == 0:
		return err
	}
	return s.probeWithout(status.MayFail, s.running())
}

// probe reads and writes keys of every slot. On a small disk, the probes alone may grow their folder until it is
// stopped. An existing key of the same slot must then take the write.
func (s *statusRun) probe() error {
	return s.client.probeWith(s.gateway, func(k *writtenKey) error {
		if err := s.client.write(s.gateway, k); !isFolderStopped(err) || !k.absent {
			return err
		}
		s.refused.Store(k)
		return s.client.overwrite(s.gateway, s.client.firstInSlotOf(k), 1)
	})
}

func isFolderStopped(err error) bool {
	return err != nil && strings.Contains(err.Error(), coordinator.ErrFolderStopped.Error())
}

// checkStopIsReported returns an error if a new key is still refused, and the status doesn't explain why.
// The stop may have ended, since compaction frees room.
func (s *statusRun) checkStopIsReported(refused *writtenKey) error {
	if !isFolderStopped(s.client.write(s.gateway, refused)) {
		return nil
	}
	facts := s.gateway.facts()
	isNamed := slices.ContainsFunc(facts.StoppedFolders(), func(f diagnosis.StoppedFolder) bool { return f.Folder == keptFolder })
	if !isNamed && len(facts.Copies.FullDisks) == 0 {
		return fmt.Errorf("%s takes no new keys, and the status names neither that folder nor a full disk", keptFolder)
	}
	return nil
}

// spendReserves writes until a key fails, and returns its error. A full disk still takes values from a quarter of
// its reserve, which is a 40th of the disk at most. It returns nil once each full disk has taken more than that.
func (s *statusRun) spendReserves() (err error) {
	const rounds = 11 // after which even one slot has more
	quarter, limits := s.diskSize/40, map[*nodeParts]int64{}
	for _, n := range s.w.nodes {
		if parts := n.look(); parts != nil && parts.data.DiskFull() {
			limits[parts] = parts.store.Stats().LiveBytes + quarter
		}
	}
	for round := 0; round < rounds && len(limits) > 0 && err == nil; round++ {
		s.junk = true
		_, err = atOnce(s.client.newKeys(junkFolder, int(quarter/(rounds-1))),
			func(k *writtenKey) error { return s.client.write(s.gateway, k) })
		maps.DeleteFunc(limits, func(p *nodeParts, limit int64) bool { return p.store.Stats().LiveBytes > limit })
	}
	return err
}

// checkRefusals writes while nothing is wrong but full disks. Each write must succeed, or be refused as not committed.
func (s *statusRun) checkRefusals() error {
	_, err := atOnce(s.client.newKeys(keptFolder, smallValue), func(k *writtenKey) error {
		if err := s.client.write(s.gateway, k); !k.absent {
			return err
		}
		return nil
	})
	return err
}

// probeWithout freezes any count of the nodes in turn, and probes meanwhile. A restart would also end some
// of the faults that are being judged.
func (s *statusRun) probeWithout(count int, nodes []*node) error {
	if count == 0 {
		return s.probe()
	}
	for i, n := range nodes {
		s.w.trace.note(n.name, "is paused by the judge")
		n.pause()
		time.Sleep(pick(s.rng, 0, 0, 3*time.Second))
		err := s.probeWithout(count-1, nodes[i+1:])
		n.resume()
		time.Sleep(2 * time.Second) // until the others have noticed that it is back
		if err != nil {
			return fmt.Errorf("without %s, %w", n.name, err)
		}
	}
	return nil
}

// A wayOut is how an operator gets room. Each has to work alone.
type wayOut string

const (
	freeRoom    wayOut = "free some space|enlarge the disk"
	enlargeDisk wayOut = "larger disk|enlarge"
	addNode     wayOut = "add a node"
)

func (w wayOut) advisedBy(todo diagnosis.Todo) bool {
	return regexp.MustCompile("(?i)" + string(w)).MatchString(todo.Do)
}

var (
	startAdvice  = regexp.MustCompile(`(?i)\bstart (it|them)\b`)
	removeAdvice = regexp.MustCompile("(start a new node, and then )?remove the lost node.*`kvnode remove -yes (?:-accept-loss )?([^`]+)`")
	nodeID       = regexp.MustCompile(`\bn\d+\b`)
)

// An adviceFollower is an operator who does what the status says, and nothing else.
type adviceFollower struct {
	*statusRun
	ways     []wayOut // in the order of preference; only one, once that was taken
	added    bool     // a node was added for the sake of room
	replaced bool     // a node was added in place of the lost one
}

// followAdvice follows the advice, one step at a time, until the status is well.
func (s *statusRun) followAdvice() {
	f := adviceFollower{statusRun: s, ways: []wayOut{freeRoom, enlargeDisk}}
	if len(s.occupied) == 0 { // a new node takes none of another program's files
		f.ways = append(f.ways, addNode)
	}
	s.rng.Shuffle(len(f.ways), func(i, j int) { f.ways[i], f.ways[j] = f.ways[j], f.ways[i] })
	for end := time.Now().Add(convergence); !s.w.failed(); s.wait(10 * time.Second) {
		status := s.gateway.status()
		switch {
		case slices.ContainsFunc(status.Todo, f.restoreNodes) || (status.State != diagnosis.Well && f.getRoom(status.Todo)):
			s.w.trace.note("-", "the operator has acted on %v", status.Todo)
			end = time.Now().Add(convergence)
		case status.State == diagnosis.Well:
			return
		case time.Now().After(end):
			s.fail("the operator has followed the advice, and the cluster isn't well %v later", convergence)
		}
	}
}

// restoreNodes starts, removes or adds nodes if todo says so, and reports whether it did.
func (f *adviceFollower) restoreNodes(todo diagnosis.Todo) (acted bool) {
	for _, n := range f.named(todo) {
		if startAdvice.MatchString(todo.Do) && n != f.lost && n.look() == nil {
			n.start()
			acted = true
		}
	}
	if acted {
		return true
	}
	d, _ := f.w.consul.stored()
	if advice := removeAdvice.FindStringSubmatch(todo.Do); advice != nil && slices.Contains(f.named(todo), f.lost) &&
		!d.IsLost(f.lost.identity()) {
		if advice[1] != "" && !f.replaced {
			f.replaced = true
			return f.add()
		}
		// It waits with a command that would also remove a node that can be started.
		if (advice[2] == f.lost.name || advice[2] == "ID") && !f.w.giveUpThrough(f.running()[0], []string{f.lost.name}) {
			return true
		}
	}
	return addNode.advisedBy(todo) && len(f.running()) < replicas && f.add()
}

// getRoom takes the preferred one of the ways that the advice offers, and reports whether it did anything.
func (f *adviceFollower) getRoom(advice []diagnosis.Todo) (acted bool) {
	for _, way := range f.ways {
		for _, todo := range advice {
			acted = (way.advisedBy(todo) && f.take(way, f.named(todo))) || acted
		}
		if acted {
			f.ways = []wayOut{way}
			return true
		}
	}
	return false
}

// take gets room on the disks of these nodes, unless it has done so before.
func (f *adviceFollower) take(way wayOut, nodes []*node) (acted bool) {
	for _, n := range nodes {
		switch _, size := n.disk.Load().Space(); {
		case way == freeRoom && f.occupied[n]:
			f.w.trace.note(n.name, "the other program's files are deleted")
			n.disk.Load().Occupy(-math.MaxInt64)
			delete(f.occupied, n)
			acted = true
		case way == enlargeDisk && size > 0 && size == f.diskSize:
			f.w.trace.note(n.name, "its disk is enlarged")
			n.disk.Load().Resize(3 * size)
			f.greedy = false // no disk is large enough for such a program
			acted = true
		}
	}
	switch {
	case way == freeRoom && f.junk && !acted:
		f.w.trace.note("-", "the operator deletes %s", junkFolder)
		if err := f.client.deleteJunk(f.gateway); err != nil {
			f.fail("deleting keys is a way out, but %v", err)
		}
		f.junk = false
		return true
	case way == addNode && f.diskSize > 0 && !f.added:
		f.added = true
		return f.add()
	}
	return acted
}

// add starts a new node, whose disk is as large as the others or larger.
func (f *adviceFollower) add() bool {
	n := f.spare()
	if n != nil {
		n.disk.Load().Resize(f.diskSize * pick[int64](f.rng, 1, 4))
		n.start()
	}
	return n != nil
}

// named returns the nodes that a Todo is about: all that run, if it names none.
func (f *adviceFollower) named(todo diagnosis.Todo) (nodes []*node) {
	for _, id := range nodeID.FindAllString(todo.Trouble, -1) {
		nodes = append(nodes, f.w.node(id))
	}
	if nodes == nil {
		return f.running()
	}
	return nodes
}
