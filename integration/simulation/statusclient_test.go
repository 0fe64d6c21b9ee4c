package simulation

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	keptFolder = "kept/" // of the keys that the client needs
	junkFolder = "junk/" // of those that the operator may delete
	smallValue = 16      // bytes
)

// A statusClient changes a value only by lengthening it, so it knows without a search what a read may return. It fails
// the run if a read returns anything else. Its methods may not be called concurrently.
type statusClient struct {
	w     *world
	slots []int
	keys  []*writtenKey               // in the order of their writes
	names map[string]map[int][]string // unused names, by folder and slot
	tried int                         // names so far
}

// A writtenKey is a key and what became of its write.
type writtenKey struct {
	name, value string
	acked       time.Time // zero unless the value must be there
	absent      bool      // the write was refused as not committed, or the key was deleted
	longest     string    // the last value of an overwrite, whatever its outcome
}

// mayHold reports whether value is the key's acknowledged value, or that of a later write.
func (k *writtenKey) mayHold(value string) bool {
	return strings.HasPrefix(value, k.value) && strings.HasPrefix(cmp.Or(k.longest, k.value), value)
}

func newStatusClient(w *world, slots []int) *statusClient {
	return &statusClient{w: w, slots: slots, names: map[string]map[int][]string{keptFolder: {}, junkFolder: {}}}
}

// newKeys returns an unused key in each slot.
func (c *statusClient) newKeys(folder string, size int) (keys []*writtenKey) {
	unused := c.names[folder]
	for _, slot := range c.slots {
		for len(unused[slot]) == 0 {
			c.tried++
			if name := fmt.Sprint(folder, c.tried); c.w.plan.has(slotOf(name)) {
				unused[slotOf(name)] = append(unused[slotOf(name)], name)
			}
		}
		name := unused[slot][0]
		unused[slot] = unused[slot][1:]
		keys = append(keys, &writtenKey{name: name, value: fmt.Sprintf("%-*s", size, name), absent: true})
	}
	c.keys = append(c.keys, keys...)
	return keys
}

// send returns the status and body of the answer, and an error unless that is 200 or 404.
func (c *statusClient) send(g *gateway, method, path, body string) (int, string, error) {
	answer := c.w.request(context.Background(), g.target(), method, path, []byte(body))
	if answer == nil {
		return 0, "", errors.New(g.name + " serves nobody")
	}
	if answer.Code == http.StatusOK || answer.Code == http.StatusNotFound {
		return answer.Code, answer.Body.String(), nil
	}
	err := fmt.Errorf("%s %s through %s gets %d %s", method, path, g.name, answer.Code, answer.Body)
	c.w.trace.note(g.name, "%v", err)
	return answer.Code, answer.Body.String(), err
}

func (c *statusClient) write(g *gateway, k *writtenKey) error {
	_, body, err := c.send(g, http.MethodPut, "/kv/"+k.name, k.value)
	if k.absent = strings.Contains(body, `"outcome":"none"`); err == nil {
		k.acked = time.Now()
	}
	return err
}

// overwrite writes an existing key again, with a value that is longer by extra bytes.
func (c *statusClient) overwrite(g *gateway, k *writtenKey, extra int) error {
	k.longest = cmp.Or(k.longest, k.value) + strings.Repeat(" ", extra)
	_, _, err := c.send(g, http.MethodPut, "/kv/"+k.name, k.longest)
	if err == nil {
		k.value, k.acked = k.longest, time.Now()
	}
	return err
}

// existing returns the keys of a folder that must have a value.
func (c *statusClient) existing(folder string) []*writtenKey {
	return slices.DeleteFunc(slices.Clone(c.keys), func(k *writtenKey) bool {
		return k.acked.IsZero() || !strings.HasPrefix(k.name, folder)
	})
}

func (c *statusClient) read(g *gateway, k *writtenKey) error {
	code, value, err := c.send(g, http.MethodGet, "/v1/kv/"+k.name+"?raw", "")
	if code == http.StatusOK && !k.mayHold(value) {
		c.w.fail("%s reads %.40q from %s, which is outdated or was never written there", g.name, value, k.name)
	} else if err == nil {
		c.check(g, k, code == http.StatusOK)
	}
	return err
}

func (c *statusClient) check(g *gateway, k *writtenKey, found bool) {
	switch {
	case c.w.failed(): // one key says it all
	case found && k.absent:
		c.w.fail("%s finds %s, which was deleted, or whose write was refused as not committed", g.name, k.name)
	case !found && !k.acked.IsZero():
		c.w.fail("%s misses %s, whose write was acknowledged %v ago", g.name, k.name, time.Since(k.acked))
	}
}

// atOnce calls f for all keys concurrently. It returns how many calls succeed, and an error if any fails.
func atOnce(keys []*writtenKey, f func(*writtenKey) error) (succeeded int, first error) {
	errs := make([]error, len(keys))
	var calls sync.WaitGroup
	for i, k := range keys {
		calls.Go(func() { errs[i] = f(k) })
	}
	calls.Wait()
	if errs = slices.DeleteFunc(errs, func(err error) bool { return err == nil }); len(errs) > 0 {
		first = fmt.Errorf("%d of %d keys fail: %w", len(errs), len(keys), errs[0])
	}
	return len(keys) - len(errs), first
}

// writeRound writes a new key in each slot, and returns how many writes are acknowledged.
func (c *statusClient) writeRound(g *gateway, folder string, size int) int {
	acked, _ := atOnce(c.newKeys(folder, size), func(k *writtenKey) error { return c.write(g, k) })
	return acked
}

// probe reads and writes a new key in each slot, and reads the first ones that were written. New keys
// matter, since a replica whose handoff is blocked still serves those that it has fetched.
func (c *statusClient) probe(g *gateway) error {
	return c.probeWith(g, func(k *writtenKey) error { return c.write(g, k) })
}

// probeWith is probe with another way to write the new keys.
func (c *statusClient) probeWith(g *gateway, write func(*writtenKey) error) error {
	_, fresh := atOnce(c.newKeys(keptFolder, smallValue), func(k *writtenKey) error {
		return cmp.Or(c.read(g, k), write(k))
	})
	return cmp.Or(fresh, c.readEach(g, c.keys[:len(c.slots)]))
}

// firstInSlotOf returns the first key that was written in the slot of k.
func (c *statusClient) firstInSlotOf(k *writtenKey) *writtenKey {
	return c.keys[slices.Index(c.slots, slotOf(k.name))]
}

func (c *statusClient) readEach(g *gateway, keys []*writtenKey) error {
	_, err := atOnce(keys, func(k *writtenKey) error { return c.read(g, k) })
	return err
}

// readSome reads a few keys, and lists a folder.
func (c *statusClient) readSome(g *gateway, rng *rand.Rand) error {
	some := []*writtenKey{pick(rng, c.keys...), pick(rng, c.keys...), pick(rng, c.keys[len(c.keys)-len(c.slots):]...)}
	return cmp.Or(c.readEach(g, some), c.list(g, pick(rng, keptFolder, junkFolder)))
}

func (c *statusClient) list(g *gateway, folder string) error {
	code, body, err := c.send(g, http.MethodGet, "/v1/kv/"+folder+"?keys", "")
	var names []string
	if code == http.StatusOK {
		err = json.Unmarshal([]byte(body), &names)
	}
	for _, k := range c.keys {
		if err == nil && strings.HasPrefix(k.name, folder) {
			_, found := slices.BinarySearch(names, k.name)
			c.check(g, k, found)
		}
	}
	return err
}

// readAll reads every key, and fails the run if it can't.
func (c *statusClient) readAll(g *gateway) {
	for keys := range slices.Chunk(c.keys, len(c.slots)) {
		if err := c.readEach(g, keys); err != nil {
			c.w.fail("a quorum answers, but %v", err)
			return
		}
	}
}

// deleteJunk deletes junkFolder with one request.
func (c *statusClient) deleteJunk(g *gateway) error {
	_, _, err := c.send(g, http.MethodDelete, "/v1/kv/"+junkFolder+"?recurse", "")
	for _, k := range c.keys {
		if strings.HasPrefix(k.name, junkFolder) {
			// A write of unknown outcome may have reached one replica, and show later.
			k.absent, k.acked = k.absent || (err == nil && !k.acked.IsZero()), time.Time{}
		}
	}
	return err
}
