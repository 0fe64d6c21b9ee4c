//go:build linux

package main

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strconv"
	"strings"
	"sync"

	"ringkv/gateway/formats/keyfile"
	"ringkv/integration/harness/load"
)

// This file says what each key of a large Vault must hold. Names and values follow from a key's number and its version,
// so only the keys that the client has written take memory.

const (
	vaultFolder = "vault/"
	// vaultMount is the folder of all keys but the lock, relative to vaultFolder.
	vaultMount      = "logical/5f1c2a9e-7b34-4d08-9c61-e2a07d3b8f45/versions/"
	vaultNameBytes  = 104 // with vaultFolder
	vaultValueBytes = 500
	// recentWrites is how many of the last writes have their keys read and written again. A cutover is most likely to
	// lose those.
	recentWrites = 300
)

// vaultKey returns the name of key n, relative to vaultFolder. Its last eight hexadecimal digits are n.
func vaultKey(n int) string {
	hash := fmt.Sprintf("%x", sha256.Sum256([]byte(strconv.Itoa(n))))
	return fmt.Sprintf("%s%s/%s%08x", vaultMount, hash[:3], hash[3:35], n)
}

// A keyVersion names one value of a key. The other versions are the numbers of the client's writes, from 1.
type keyVersion int

const (
	absent  keyVersion = -1
	initial keyVersion = 0 // what the Vault began with
)

// vaultValue returns a version of key n, which is nil if that is absent.
func vaultValue(n int, version keyVersion) []byte {
	if version == absent {
		return nil
	}
	var seed [32]byte
	binary.BigEndian.PutUint64(seed[:], uint64(n))
	binary.BigEndian.PutUint64(seed[8:], uint64(version))
	random := make([]byte, vaultValueBytes)
	_, _ = rand.NewChaCha8(seed).Read(random) // it never fails
	return random
}

// initialVaultEntry returns the full name of key n, and its initial value.
func initialVaultEntry(n int) (key, base64Value string) {
	return vaultFolder + vaultKey(n), base64.StdEncoding.EncodeToString(vaultValue(n, initial))
}

// A keyState has the versions that a key may hold. They differ after a write with an unknown outcome. Such a write can
// take effect at any later time, so the key isn't written again.
type keyState struct {
	acknowledged, sent keyVersion
	isBusy             bool // a request for the key is in flight
}

// A vaultLedger chooses the keys of requests, and records their outcomes. A key has one request at a time, so each read
// must return the last acknowledged write. It is safe for concurrent use.
type vaultLedger struct {
	mu     sync.Mutex
	total  int              // keys have the numbers below this, including the deleted ones
	states map[int]keyState // a key without an entry has its initial version
	writes []int            // the key of each write so far
}

func newVaultLedger(keys int) *vaultLedger {
	return &vaultLedger{total: keys, states: map[int]keyState{}}
}

// beginWrite chooses the next write, which endWrite must follow. Of ten, four create a key, five overwrite one, and one
// deletes one.
func (l *vaultLedger) beginWrite() (n int, w load.VaultWrite) {
	l.mu.Lock()
	defer l.mu.Unlock()
	kind, version := len(l.writes)%10, keyVersion(len(l.writes)+1)
	n = rand.N(l.total)
	if rand.N(2) == 0 {
		n = l.recentKey()
	}
	state := l.states[n]
	isWritable := !state.isBusy && state.sent == state.acknowledged
	if kind < 4 || !isWritable {
		n, state = l.total, keyState{acknowledged: absent}
		l.total++
	} else if kind == 9 {
		version = absent
	}
	state.sent, state.isBusy = version, true
	l.states[n], l.writes = state, append(l.writes, n)
	return n, load.VaultWrite{Key: vaultKey(n), Value: vaultValue(n, version)}
}

func (l *vaultLedger) endWrite(n int, isAcknowledged bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	state := l.states[n]
	if isAcknowledged {
		state.acknowledged = state.sent
	}
	state.isBusy = false
	l.states[n] = state
}

// beginRead chooses a recently written key. If ok is true, endRead must follow.
func (l *vaultLedger) beginRead() (n int, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for range 10 { // during a cutover, most recent keys are busy
		n = l.recentKey()
		if !l.states[n].isBusy {
			l.setBusy(n, true)
			return n, true
		}
	}
	return 0, false
}

func (l *vaultLedger) endRead(n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.setBusy(n, false)
}

// setBusy needs l.mu.
func (l *vaultLedger) setBusy(n int, isBusy bool) {
	state := l.states[n]
	state.isBusy = isBusy
	l.states[n] = state
}

// recentKey needs l.mu.
func (l *vaultLedger) recentKey() int {
	if len(l.writes) == 0 {
		return 0
	}
	return l.writes[len(l.writes)-1-rand.N(min(recentWrites, len(l.writes)))]
}

// counts returns how many keys have ever existed, and how many writes have begun.
func (l *vaultLedger) counts() (keys, writes int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.total, len(l.writes)
}

// changedSince returns how many distinct keys were written after the first so many writes, and the size of their names
// and last values. A deleted key counts with its name.
func (l *vaultLedger) changedSince(writes int) (keys, bytes int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	isCounted := map[int]bool{}
	for _, n := range l.writes[writes:] {
		if isCounted[n] {
			continue
		}
		isCounted[n] = true
		bytes += vaultNameBytes
		if l.states[n].sent != absent {
			bytes += vaultValueBytes
		}
	}
	return len(isCounted), bytes
}

// check returns an error unless key n may hold a value. nil stands for a key that doesn't exist.
func (l *vaultLedger) check(n int, got []byte) error {
	l.mu.Lock()
	state := l.states[n]
	l.mu.Unlock()
	if bytes.Equal(got, vaultValue(n, state.acknowledged)) || bytes.Equal(got, vaultValue(n, state.sent)) {
		return nil
	}
	problem := "has a stale or wrong value"
	if got == nil {
		problem = "is missing"
	} else if state.acknowledged == absent {
		problem = "exists after its deletion"
	}
	return fmt.Errorf("%s%s %s", vaultFolder, vaultKey(n), problem)
}

// A vaultReader passes each key of the mount to do, and returns the number of all keys in vaultFolder. The mount has at most
// total keys.
type vaultReader func(ctx context.Context, total int, do func(key string, value []byte) error) (all int, _ error)

// listVault is the vaultReader of Consul. It reads the mount in pieces.
func (e endpoint) listVault(ctx context.Context, total int, do func(key string, value []byte) error) (int, error) {
	for _, prefix := range vaultPieces(total) {
		body, err := e.get(ctx, "/v1/kv/"+prefix+"?recurse")
		if isNotFound(err) {
			continue
		} else if err != nil {
			return 0, err
		}
		var entries []struct {
			Key   string
			Value []byte
		}
		if err := json.Unmarshal(body, &entries); err != nil {
			return 0, err
		}
		for _, entry := range entries {
			if err := do(entry.Key, entry.Value); err != nil {
				return 0, err
			}
		}
	}
	return e.countKeys(ctx, vaultFolder)
}

// exportVault is the vaultReader of a gateway. Unlike lists, an export leaves nothing in the folder cache, where it would
// count towards the memory of the next phase.
func (e endpoint) exportVault(ctx context.Context, _ int, do func(key string, value []byte) error) (all int, _ error) {
	c := e.client(ctx)
	defer c.close()
	response, err := c.send("GET", "/export?prefix="+vaultFolder, "")
	if err != nil {
		return 0, err
	}
	lines := bufio.NewScanner(response.Body)
	if response.StatusCode != http.StatusOK {
		lines.Scan()
		return 0, statusFailure(response.StatusCode, lines.Bytes())
	}
	for ; lines.Scan(); all++ {
		rec, err := keyfile.ParseLine(lines.Bytes())
		if err == nil && strings.HasPrefix(rec.Key, vaultFolder+vaultMount) {
			err = do(rec.Key, rec.Value)
		}
		if err != nil {
			return 0, err
		}
	}
	return all, lines.Err()
}

// countMount returns the number of keys that a gateway has in the mount.
func (e endpoint) countMount(ctx context.Context) (keys int, _ error) {
	_, err := e.exportVault(ctx, 0, func(string, []byte) error {
		keys++
		return nil
	})
	return keys, err
}

// compare reads the whole folder, and returns its number of keys. Any difference from the ledger is an error. No request of
// the client may be in flight.
func (l *vaultLedger) compare(ctx context.Context, read vaultReader) (found int, _ error) {
	total, _ := l.counts()
	isFound := make([]bool, total)
	var wrong []error
	all, err := read(ctx, total, func(key string, value []byte) error {
		n, err := strconv.ParseUint(key[len(key)-8:], 16, 31)
		if err != nil || int(n) >= total || key != vaultFolder+vaultKey(int(n)) || len(value) == 0 {
			return fmt.Errorf("the client has never written %q with %d bytes", key, len(value))
		}
		isFound[n] = true
		found++
		if err := l.check(int(n), value); err != nil {
			wrong = append(wrong, err)
		}
		return nil
	})
	if err != nil {
		return 0, err
	}
	for n := range total {
		if isFound[n] {
			continue
		} else if err := l.check(n, nil); err != nil {
			wrong = append(wrong, err)
		}
	}
	if len(wrong) > 0 {
		return 0, fmt.Errorf("%d keys are wrong; the first: %w", len(wrong), wrong[0])
	}
	found++ // the lock
	if all != found {
		err = fmt.Errorf("%s has %d keys, want %d", vaultFolder, all, found)
	}
	return found, err
}

// vaultPieces returns prefixes that split a mount of so many keys into lists of a few thousand.
func vaultPieces(keys int) (prefixes []string) {
	digits := 1
	for digits < 3 && keys>>(4*digits) > 5000 { // a slash follows the third digit
		digits++
	}
	for piece := range 1 << (4 * digits) {
		prefixes = append(prefixes, fmt.Sprintf("%s%s%0*x", vaultFolder, vaultMount, digits, piece))
	}
	return prefixes
}

// countKeys returns the number of keys with a prefix.
func (e endpoint) countKeys(ctx context.Context, prefix string) (int, error) {
	c := e.client(ctx)
	defer c.close()
	a, err := c.do("GET", "/v1/kv/"+prefix+"?keys", "")
	if isNotFound(err) {
		return 0, nil
	}
	return a.quotes / 2, err
}

func isNotFound(err error) bool {
	f, ok := errors.AsType[*failure](err)
	return ok && strings.HasPrefix(f.cause, "404")
}
