package limits

import (
	"container/list"

	"ringkv/hashring/base/limits/clients"
)

// turns is the order in which the clients that wait in a Queue get every second grant. The other grants go by arrival.
//
// By arrival alone, a client with one request would wait behind all requests of a runaway. By turns alone, a proxy for
// thousands would get no more than any single client. With both, nobody waits for more than twice as many grants as
// under the order that is better for it.
type turns struct {
	order list.List // of *line; the first one is next
	lines map[*clients.Client]*line
}

// A line has the waiters of one client, or those of the program's own work.
type line struct {
	client  *clients.Client
	place   *list.Element // in turns.order
	waiters list.List     // of *waiter, in order of arrival
}

func (t *turns) add(w *waiter, client *clients.Client) {
	l := t.lines[client]
	if l == nil {
		l = &line{client: client}
		l.place = t.order.PushBack(l)
		if t.lines == nil {
			t.lines = map[*clients.Client]*line{}
		}
		t.lines[client] = l
	}
	w.line, w.inLine = l, l.waiters.PushBack(w)
}

func (t *turns) remove(w *waiter) {
	l := w.line
	l.waiters.Remove(w.inLine)
	if l.waiters.Len() == 0 {
		t.order.Remove(l.place)
		delete(t.lines, l.client)
	}
}

// next returns the oldest waiter of the client whose turn it is. Somebody must be waiting.
func (t *turns) next() *waiter { return t.order.Front().Value.(*line).waiters.Front().Value.(*waiter) }

// pass sends the client of w to the end of the order.
func (t *turns) pass(w *waiter) { t.order.MoveToBack(w.line.place) }
