package migration

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"ringkv/gateway/httpapi"
	"ringkv/gateway/record"
	"ringkv/hashring/poll"
)

const (
	// drainTime is how long writes in flight get to finish. Slower ones end with an unknown outcome.
	drainTime = 500 * time.Millisecond
	// A copy that had to write more than manyWrites keys took long enough for clients to change many
	// more. It is repeated, up to maxCopies times in all, so that the last one holds requests briefly.
	manyWrites = 1000
	maxCopies  = 4
	// cancelTimeout bounds the attempts to end a move that has failed.
	cancelTimeout = 5 * time.Second
)

// A mover moves one folder to the other store. It runs within the operator's request, and uses the
// operator's token for Consul.
//
//	claim ──► fence ──► copy ──► drain ──► closed: copy again ──► switch
//
// Any gateway may cancel the move, and any mover may take over. So each step is conditional, and a
// mover that wakes up late can do no harm.
type mover struct {
	*Migration
	agent agent
	move
	noCopy    bool // the operator says who owns the folder, and no key is copied
	isEmpty   bool // see findEmpty
	splits    bool // the operator lets the move part keys that are tied to each other
	replaces  bool // the operator lets the move replace strays, or what was left behind in Consul
	endsLocks bool // the operator lets an adoption without a copy leave held locks behind

	obstacles *obstacles // nil unless this is a plan, which goes on after one

	claimed   time.Time // when the table and its copy had the move
	layout    *layout   // as of the claim. No owner changes while the move is this mover's
	latest    *table    // as of the last step
	lacksCopy bool      // the move has failed for lack of the table's copy
	fence     uint64    // the index of MoverKey after this mover's last write of it

	noted   moverNote // the value of that write of MoverKey
	hasNote bool      // the last write of MoverKey has succeeded

	hasCompared  bool      // a pass has seen all keys
	unprotected  string    // see result
	largestValue int       // the size of the largest value that Consul is known to take
	consulIndex  uint64    // the highest index of the lists of the last pass
	newest       time.Time // time of the folder's newest version in ringkv

	// unmarked are the versions that the last pass of a release has seen, and that markOldCopies has to replace.
	unmarked []record.Version

	// These are for locks.go.
	isLast       bool                   // the folder is closed
	noLocks      string                 // why the cluster can't store locks; empty if it can
	sessions     map[string]record.Lock // what each session, by its ID, does to its keys
	mayBeDelayed map[string]bool        // keys of Consul that have been locked, unless the last pass has found them held
	heldKeys     map[string]string      // see noteHolder
	movedLocks   lockFilter
	lockInfo     string // the key that would show the latest held lock of this pass to be Terraform's
}

// A result is the response to POST /folders.
type result struct {
	// Already says that the folder was in the requested store before. All else is then zero.
	Already bool `json:"already"`
	Keys    int  `json:"keys"`
	Copies  int  `json:"copies"`  // keys that are missing or different in the new store
	Deletes int  `json:"deletes"` // keys that only the new store has
	// LeftInConsul counts the keys that an adoption without a copy hides. Only a plan has it.
	LeftInConsul int `json:"left_in_consul,omitempty"`
	revivedLocks
	unseenHolders
	// OldKeys is set after an adoption that has copied keys.
	OldKeys *oldKeys `json:"old_keys,omitempty"`
	lostWrites
	strays
	Held float64 `json:"held_seconds"` // how long requests may have waited
	// Unprotected is the -trust of gateways and nodes, if those clients need a token for the folder before its adoption only.
	Unprotected string `json:"unprotected,omitempty"`
	// IgnoresKeyListPolicy says that Consul's acl.enable_key_list_policy applies before the adoption only.
	IgnoresKeyListPolicy bool `json:"ignores_key_list_policy,omitempty"`
	obstacles
}

// obstacles are the reasons for which a move would be refused.
type obstacles struct {
	Obstacles     []string `json:"obstacles,omitempty"` // the first maxNames
	ObstacleCount int      `json:"obstacle_count,omitempty"`
}

// obstacle returns err, unless that is a refusal and this is a plan. Then it notes it.
func (v *mover) obstacle(err error) error {
	if err == nil || v.obstacles == nil || httpapi.ProblemOf(err).Outcome != httpapi.Conflict {
		return err
	}
	if v.obstacles.ObstacleCount++; v.obstacles.ObstacleCount <= maxNames {
		v.obstacles.Obstacles = append(v.obstacles.Obstacles, err.Error())
	}
	return nil
}

func refuse(format string, args ...any) error {
	return httpapi.Conflict.WithDetail(fmt.Sprintf(format, args...))
}

var errTakenOver = refuse("another ringkv adopt or release has taken over, and only one runs at a " +
	"time: start again when it has ended")

// moves reports whether the move changes the owner of key, which may be a folder's name.
func (v *mover) moves(key string) bool {
	return strings.HasPrefix(key, v.Folder) && inAny(v.Folders, key) && !inAny(fixed, key) &&
		v.layout.storeOf(key) != v.To
}

// parts returns the folders that get a new entry. Those inside that are in the new store already keep
// theirs, and with it their history.
func (v *mover) parts() []string {
	return slices.DeleteFunc(append([]string{v.Folder}, v.layout.below(v.Folder)...),
		func(folder string) bool { return !v.moves(folder) })
}

// check returns an error if the move can't succeed, as far as that is known without the keys.
func (v *mover) check(ctx context.Context) error {
	if _, known := v.layout.owners[v.Folder]; !known && len(v.layout.owners) >= maxFolders {
		return refuse("%d folders have moved one by one, which is the limit: move the rest with -all",
			maxFolders)
	}
	if v.noCopy {
		return nil
	}
	if v.layout.locate([]span{{v.Folder, true}}).lost {
		return refuse("the owner of some of these keys is unknown, since the cluster has lost its nodes, or Consul has " +
			"gone back to a snapshot. After a loss, run ringkv restore first. ringkv folders says more")
	}
	others, err := retryOverloaded(ctx, v.agent, v.OtherGateways)
	if err != nil {
		return notReady("%v", err)
	}
	if len(others) > 0 {
		err = v.obstacle(refuse("%d of the gateways, such as %s, don't have -from-consul '%.100s', so their "+
			"clients would miss the move: restart them with it. ringkv folders names all", len(others),
			quoted(others[0], 2*shortName), v.Folders))
	}
	if err != nil || v.splits {
		return err
	}
	return v.checkTies()
}

// isDone reports whether nothing is left to move, by v.layout.
func (v *mover) isDone() bool {
	if v.noCopy {
		t := *v.layout.table
		return !v.declare(&t)
	}
	return len(v.parts()) == 0
}

// prepare reads the table, and reports whether anything is left to move.
func (v *mover) prepare(ctx context.Context) (todo bool, err error) {
	if v.layout, err = retryOverloaded(ctx, v.agent, v.readForMove); err == nil {
		err = v.findEmpty(ctx)
	}
	if err != nil {
		return false, err
	}
	if at := v.layout.locate([]span{{v.Folder, true}}); at.refused && !at.lost && !v.noCopy && v.To == inRingkv {
		return false, refuse("a part of this folder is Consul's, and outside -from-consul '%.100s': add it to that flag "+
			"on all gateways", v.Folders)
	} else if v.isDone() {
		return false, nil
	}
	if v.To == inRingkv {
		if v.noLocks, err = retryOverloaded(ctx, v.agent, v.Outdated); err != nil {
			v.noLocks = err.Error()
		}
		v.sessions, v.mayBeDelayed, v.heldKeys = map[string]record.Lock{}, map[string]bool{}, map[string]string{}
		if err := v.checkACLs(ctx); err != nil {
			return false, err
		}
	}
	return true, v.check(ctx)
}

// plan returns what run would do, and changes nothing.
func (v *mover) plan(ctx context.Context) (res result, err error) {
	v.obstacles = new(obstacles)
	if todo, err := v.prepare(ctx); !todo || err != nil {
		return result{Already: true}, err
	}
	if v.noCopy {
		res, err = v.planWithoutCopy(ctx)
	} else if res, err = v.pass(ctx, nil); err == nil {
		res.unseenHolders = v.findUnseenHolders(ctx)
	}
	res.Unprotected, res.obstacles = v.unprotected, *v.obstacles
	res.IgnoresKeyListPolicy = v.To == inRingkv && v.Router.Access.Status().IgnoresKeyListPolicy
	return res, err
}

// run moves the folder. After an error it is where it was, unless the error says otherwise.
func (v *mover) run(ctx context.Context) (result, error) {
	if todo, err := v.prepare(ctx); !todo || err != nil {
		return result{Already: true}, err
	}
	if err := v.checkStrays(ctx); err != nil {
		return result{}, err
	}
	v.ID, v.Step = rand.Text(), copying
	old := v.oldKeys()
	res, err := v.switchOrCancel(ctx)
	if v.To == inRingkv && !v.noCopy && res.Keys > 0 {
		res.OldKeys = old
	}
	if err == nil && v.To == inConsul && !v.noCopy {
		if err := v.markOldCopies(ctx); err != nil {
			v.Log.Warn("can't mark the old copies of a released folder, so its next adoption may name them as written "+
				"in ringkv", "folder", v.Folder, "error", err)
		}
	}
	return res, err
}

// switchOrCancel takes the steps of the move, and cancels it if one fails.
func (v *mover) switchOrCancel(ctx context.Context) (result, error) {
	res, switching, err := v.steps(ctx)
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cancelTimeout)
	defer cancel()
	if err == nil {
		v.Log.Info("moved a folder", "folder", v.Folder, "to", v.To, "keys", res.Keys, "held", res.Held)
		v.noted.Doubt = nil // all writes have ended, and requests for released folders read the note
		v.noteEnd(ctx, v.latest)
		return res, nil
	}
	// Cancelling also decides a switch whose outcome was unknown.
	t, cancelErr := v.edit(ctx, cancelMove(v.ID))
	if cancelErr == nil {
		v.noteEnd(ctx, t)
	}
	p := httpapi.ProblemOf(err)
	if switching && cancelErr != nil {
		return res, &httpapi.Problem{Outcome: httpapi.OutcomeUnknown, Unknown: true,
			Detail: "the switch may have happened: see ringkv folders. " + p.Detail}
	} else if switching {
		if v.layout = newLayout(t, v.Folders); v.isDone() {
			return res, nil
		}
	}
	if p.Outcome.Status >= http.StatusInternalServerError {
		return res, withoutEffect("the folder stays where it was, so start again: ", err)
	}
	return res, err
}

// steps claims the move, and takes it up to the switch. switching says that it has tried that.
func (v *mover) steps(ctx context.Context) (res result, switching bool, err error) {
	t, err := v.edit(ctx, func(t *table) bool {
		t.Move = &v.move
		return true
	})
	if err != nil {
		return res, false, err
	}
	v.layout, v.noted.Folders = newLayout(t, v.Folders), t.whileMoving(v.move)
	if err := v.takeFence(ctx); err != nil {
		return res, false, err
	}
	if _, err := v.awaitCopy(ctx, t); err != nil {
		return res, false, v.copyError(err)
	}
	v.claimed = time.Now()
	for copies := 1; !v.noCopy; copies++ {
		copied, err := v.pass(ctx, v.write)
		if res.add(copied); err != nil {
			return res, false, err
		}
		if copied.Copies+copied.Deletes <= manyWrites || copies == maxCopies {
			break
		}
	}
	v.awaitLeases(ctx)
	if err := v.check(ctx); err != nil { // a gateway may have started during the copy
		return res, false, err
	}
	began := time.Now()
	last, err := v.lastCopy(ctx)
	if res.add(last); err == nil && v.To == inConsul {
		v.noted.Copied = true
		err = v.note(ctx, nil)
	}
	if err == nil {
		switching, err = true, v.switchOwner(ctx)
	}
	held := time.Since(began)
	res.Held = held.Seconds()
	if held >= v.Hold.Duration && !v.lacksCopy && (errors.Is(err, errTakenOver) || err != nil && !switching) {
		err = refuse("checking the keys for the last time took longer than -hold %v, so requests go on "+
			"as before: start again with a longer -hold, or move one subfolder at a time", v.Hold)
	}
	return res, switching, err
}

// add counts in a later pass.
func (r *result) add(later result) {
	r.Copies, r.Deletes = r.Copies+later.Copies, r.Deletes+later.Deletes
	r.strays.add(later.Replaced, later.ReplacedCount)
	if later.Keys > 0 {
		r.Keys = later.Keys
	}
}

// lastCopy stops the requests for the folder, and copies what they have changed.
func (v *mover) lastCopy(ctx context.Context) (result, error) {
	ctx, cancel := context.WithTimeout(ctx, v.Hold.Duration)
	defer cancel()
	if v.noCopy {
		return v.closeWithoutCopy(ctx)
	} else if err := v.close(ctx); err != nil {
		return result{}, err
	}
	if v.To == inConsul { // a snapshot of Consul from before the earlier copies must fail the fence
		if err := v.note(ctx, nil); err != nil {
			return result{}, err
		}
	}
	v.isLast = true
	return v.pass(ctx, v.write)
}

// awaitLeases returns when all programs that write in ringkv will know of the move at the end of close. Requests
// don't wait meanwhile.
func (v *mover) awaitLeases(ctx context.Context) {
	if v.To == inConsul {
		poll.Pause(ctx, time.Until(v.claimed.Add(leaseWait-drainTime)))
	}
}

// close stops the requests for the folder.
func (v *mover) close(ctx context.Context) error {
	if err := v.advance(ctx, func(t *table) { t.Move.Step = draining }); err != nil {
		return err
	}
	drained := time.Now().Add(drainTime)
	if _, err := v.awaitCopy(ctx, v.latest); err != nil { // for the writers of other datacenters
		v.lacksCopy = true
		return v.copyError(err)
	}
	poll.Pause(ctx, time.Until(drained))
	return v.advance(ctx, func(t *table) { t.Move.Step = closed })
}

// switchOwner gives the folder to the new store, and ends the move.
func (v *mover) switchOwner(ctx context.Context) error {
	if v.noCopy {
		return v.advance(ctx, func(t *table) {
			v.declare(t)
			t.Move = nil
		})
	}
	next := owner{In: v.To, Turn: v.layout.lastTurn + 1, Since: v.Router.Now().UTC(), Locks: v.movedLocks}
	if v.To == inRingkv {
		next.ConsulIndex = v.consulIndex
	} else {
		next.Release = v.ID
	}
	if v.newest.After(next.Since) { // whatever the clocks say, history begins after all copies, and no old copy is a stray
		next.Since = v.newest
	}
	parts := v.parts()
	return v.advance(ctx, func(t *table) {
		t.Move = nil
		for _, folder := range parts {
			t.Folders[folder] = next
		}
		all := maps.Clone(t.Folders)
		for _, folder := range parts { // drop the entries that say the same as the one around them
			_, outer, found := all.of(strings.TrimSuffix(folder, "/"))
			if found && folder != "" && outer == next {
				delete(t.Folders, folder)
			}
		}
	})
}

// advance changes the table, provided that the move is still this mover's.
func (v *mover) advance(ctx context.Context, change func(*table)) (err error) {
	own := false
	v.latest, err = v.edit(ctx, func(t *table) bool {
		if own = t.Move.is(v.ID); own {
			change(t)
		}
		return own
	})
	if err == nil && !own {
		return errTakenOver
	}
	return err
}

// confirm returns an error unless the move is still this mover's.
func (v *mover) confirm(ctx context.Context) error {
	l, err := v.read(ctx)
	if err == nil && !l.move.is(v.ID) {
		return errTakenOver
	}
	return err
}
