package deletions

import (
	"errors"
	"math"
	"testing"

	"github.com/anishathalye/porcupine"

	"ringkv/integration/model/runner"
)

var seeds = runner.New(3000, 1)

// A state has the value of each key. As a response, it has the values that a request has read, in order.
type state [keys]int

var initial = state{quietA: oldValue, quietB: oldValue, stored: oldValue, outside: oldValue}

type kind string

const (
	get           kind = "get"
	put           kind = "put"
	compareAndSet kind = "compare-and-set"
	transact      kind = "transact"
	list          kind = "list"
	deleteFolder  kind = "delete"
)

type request struct {
	kind              kind
	key, other, value int
}

// An operation is a request as its client has seen it. Its outcome is unknown if it has neither ended nor hasNoEffect.
type operation struct {
	request
	began, ended int
	response     state
	hasNoEffect  bool
}

func (g *gateway) begin(r request) *operation {
	op := &operation{request: r, began: g.now}
	g.operations = append(g.operations, op)
	return op
}

func (g *gateway) end(op *operation, response state) {
	op.ended, op.response = g.now, response
}

func (g *gateway) endWith(op *operation, result outcome, response state) {
	op.hasNoEffect = result == noEffect
	if result == succeeded {
		g.end(op, response)
	}
}

// apply is Consul's map.
func apply(s state, r request) (next, response state) {
	switch r.kind {
	case get:
		response[0] = s[r.key]
	case put:
		s[r.key] = r.value
	case compareAndSet:
		response[0] = s[r.key]
		if s[r.key] == initial[r.key] {
			s[r.key] = r.value
		}
	case transact:
		response[0], response[1] = s[r.key], s[r.other]
		s[r.key], s[r.other] = r.value, r.value
	case list:
		copy(response[:], s[:lastInFolder+1])
	case deleteFolder:
		clear(s[:lastInFolder+1])
	}
	return s, response
}

var consulsMap = porcupine.Model{
	Init: func() any { return initial },
	Step: func(s, input, _ any) (bool, any) {
		op := input.(*operation)
		next, response := apply(s.(state), op.request)
		return op.ended == 0 || response == op.response, next
	},
}

func play(seed int, without rule, log runner.Log) error {
	w := newWorld(seed, without, log)
	const length = 8 * patience
	w.start(w.IntN(length/2), (*gateway).deleteFolder)
	favorite := w.IntN(10)
	for range 3 {
		w.start(w.IntN(length), func(g *gateway) { g.work(favorite) })
	}
	if w.IntN(2) == 0 {
		w.later(w.IntN(length), func() { w.move(w.IntN(lastInFolder + 1)) })
	}
	if w.IntN(2) == 0 {
		w.later(w.IntN(length), func() {
			for _, n := range w.nodes[w.IntN(nodeCount):] {
				n.restart()
			}
		})
	}
	w.run()
	w.start(0, func(g *gateway) {
		for key := range keys {
			g.get(key)
		}
		g.readPast()
	})
	w.run()
	for _, stop := range w.stopAll {
		stop()
	}
	return w.check()
}

func (w *world) check() error {
	var history []porcupine.Operation
	for _, op := range w.operations {
		if op.hasNoEffect {
			continue
		}
		if w.log != nil {
			w.log("%+v", *op)
		}
		ended := int64(op.ended)
		if op.ended == 0 {
			ended = math.MaxInt64
		}
		history = append(history, porcupine.Operation{Input: op, Call: int64(op.began), Return: ended})
	}
	switch {
	case w.sawPart:
		return errors.New("a point-in-time read has a part of the folder")
	case !porcupine.CheckOperations(consulsMap, history):
		return errors.New("the requests aren't linearizable")
	}
	return nil
}

func TestHistories(t *testing.T) {
	seeds.Histories(t, func() runner.Play {
		return func(seed int, log runner.Log) error { return play(seed, "", log) }
	})
}

func TestRules(t *testing.T) {
	for without, seed := range map[rule]int{
		aboveBallots:      61,
		aboveCeiling:      199,
		awaitsVerdict:     38,
		isDurable:         172,
		coversMissingKeys: 45,
		movesWithSlot:     1603,
		repairsBeforeEnd:  1180,
		leavesFloor:       19422,
		historySweeps:     4,
		historyAsksAgain:  295,
		snapshotKeepsView: 25,
	} {
		t.Run(string(without), func(t *testing.T) {
			seeds.Needed(t, seed, func(seed int) error { return play(seed, without, nil) },
				func(seed int) error { return play(seed, "", nil) })
		})
	}
}
