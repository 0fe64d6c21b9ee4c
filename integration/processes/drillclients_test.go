//go:build integration && linux

package processes

import (
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/deploy/subprocess"
	"ringkv/integration/harness/oracle"
)

// A drillClient does one thing in a folder, repeats it until it is acknowledged, and tells the model.
type drillClient func(d *drill, folder string)

var (
	// movableClients keep no folder from moving.
	movableClients = []drillClient{(*drill).transfer, (*drill).transfer, (*drill).putSetting}
	// clientsWithoutBank are for commands that change accounts one by one, which a transfer would spoil.
	clientsWithoutBank = []drillClient{(*drill).putSetting, (*drill).deleteSetting, (*drill).putWithTTL,
		(*drill).contend, (*drill).contend, (*drill).resign}
	allClients = append([]drillClient{(*drill).transfer, (*drill).transfer}, clientsWithoutBank...)
)

// work has some of the clients do n things in the folders that begin with a prefix.
func (d *drill) work(prefix string, clients []drillClient, n int) {
	for range n {
		clients[d.rng.IntN(len(clients))](d, pick(d.rng, foldersIn(prefix)))
	}
}

// fill gives a folder its settings and accounts.
func (d *drill) fill(folder string) {
	for _, name := range settingNames {
		d.put(folder+name, d.newValue(), 0)
	}
	for _, name := range accountNames {
		d.put(folder+name, drillValue{Value: strconv.Itoa(balance)}, 0)
	}
}

func (d *drill) newValue() drillValue {
	d.serial++
	return drillValue{Value: fmt.Sprint("value #", d.serial), Flags: d.rng.Uint64N(3)}
}

// wrote records an acknowledged write.
func (d *drill) wrote(key string, v drillValue) {
	d.note("  a client makes %s %v", key, v)
	d.write(key, v)
}

func (d *drill) put(key string, v drillValue, ttl time.Duration) {
	query := fmt.Sprint("?flags=", v.Flags)
	began := time.Now()
	if ttl > 0 {
		query += fmt.Sprint("&ttl=", ttl)
	}
	d.retry("a write of "+key, func(gateway string) error {
		return subprocess.Ask(d.t.Context(), "PUT", "http://"+gateway+"/v1/kv/"+key+query, v.Value, new(bool))
	})
	if ttl > 0 {
		v.Expires, v.slack = began.Add(ttl).Unix(), int64((time.Since(began) + expiryMargin).Seconds())
	}
	d.wrote(key, v)
}

func (d *drill) putSetting(folder string) { d.put(folder+pick(d.rng, settingNames), d.newValue(), 0) }

func (d *drill) putWithTTL(folder string) {
	if !d.inConsul[folder] {
		d.put(folder+pick(d.rng, settingNames), d.newValue(), d.pickTTL())
	}
}

// pickTTL returns a time that ends a few steps later, or one that outlasts the key.
func (d *drill) pickTTL() time.Duration {
	return []time.Duration{10 * time.Second, time.Hour, 2 * time.Hour}[d.rng.IntN(3)]
}

func (d *drill) deleteSetting(folder string) {
	key := folder + pick(d.rng, settingNames)
	d.retry("a deletion of "+key, func(gateway string) error {
		_, err := d.kv[gateway].Delete(key, nil)
		return err
	})
	d.wrote(key, drillValue{})
}

// transfer moves an amount between two accounts. After an unknown outcome it makes another transfer between
// the same accounts, so that the first one can't commit later.
func (d *drill) transfer(folder string) {
	order, amount := d.rng.Perm(len(accountNames)), 1+d.rng.IntN(9)
	from, to := folder+accountNames[order[0]], folder+accountNames[order[1]]
	d.retry("a transfer in "+folder, func(gateway string) error {
		var ops api.KVTxnOps
		for key, change := range map[string]int{from: -amount, to: amount} {
			pair, _, err := d.kv[gateway].Get(key, nil)
			if pair == nil {
				return fmt.Errorf("%s is missing (%v)", key, err)
			}
			held, _ := strconv.Atoi(string(pair.Value))
			ops = append(ops, &api.KVTxnOp{Verb: api.KVCAS, Key: key, Index: pair.ModifyIndex,
				Value: []byte(strconv.Itoa(held + change))})
		}
		committed, _, _, err := d.kv[gateway].Txn(ops, nil)
		if err == nil && !committed {
			return errors.New("an account has changed since it was read")
		}
		for _, op := range ops {
			d.wrote(op.Key, drillValue{Value: string(op.Value)})
		}
		return err
	})
}

// contend has a new session try to acquire a lock, whether it is held or not.
func (d *drill) contend(folder string) {
	name, behavior := leaderName, api.SessionBehaviorRelease
	if d.rng.IntN(2) == 0 {
		name, behavior = memberName, api.SessionBehaviorDelete
	}
	key, v := folder+name, d.newValue()
	v.Session = d.newSession(behavior)
	acquired := false
	d.retry("an attempt to acquire "+key, func(gateway string) (err error) {
		acquired, _, err = d.kv[gateway].Acquire(
			&api.KVPair{Key: key, Value: []byte(v.Value), Flags: v.Flags, Session: v.Session}, nil)
		if err == nil && !acquired && d.keys[key].Session == "" {
			return errors.New("it is refused, though nobody holds the lock") // right only during the lock delay
		}
		return err
	})
	if !acquired {
		d.events["locks that were refused"]++
		d.endSession(v.Session)
		return
	}
	d.events["locks that were acquired"]++
	d.wrote(key, v)
	d.sessions[v.Session] = oracle.Session{Ended: oracle.Never}
	d.turns[key] = append(d.turns[key], oracle.Turn{Session: v.Session, From: d.clock.Now(), To: oracle.Never})
	if err := oracle.CheckSemaphore(d.turns[key], d.sessions, 1); err != nil {
		d.t.Fatalf("%s has two holders: %v", key, err)
	}
}

func (d *drill) resign(folder string) {
	d.unlock(folder + pick(d.rng, []string{leaderName, memberName}))
}

// unlock ends the session that holds a key, if any, and waits until the key is free.
func (d *drill) unlock(key string) {
	v := d.keys[key]
	if v.Session == "" {
		return
	}
	d.endSession(v.Session)
	d.retry("the end of the lock "+key, func(gateway string) error {
		pair, _, err := d.kv[gateway].Get(key, nil)
		if pair != nil && pair.Session == v.Session {
			return errors.New("it is still held")
		}
		return err
	})
	if v.Session = ""; key == folderOf(key)+memberName {
		v = drillValue{}
	}
	d.wrote(key, v)
}

func (d *drill) newSession(behavior string) (id string) {
	d.retry("a new session", func(string) (err error) {
		id, _, err = d.Consul.Client.Session().CreateNoChecks(
			&api.SessionEntry{Behavior: behavior, LockDelay: time.Millisecond}, nil)
		return err
	})
	return id
}

func (d *drill) endSession(id string) {
	d.sessions[id] = oracle.Session{Ended: d.clock.Now()}
	d.retry("the end of a session", func(string) error {
		_, err := d.Consul.Client.Session().Destroy(id, nil)
		return err
	})
}
