package locks

import (
	"slices"

	"ringkv/hashring/protocol/lineage"
	"ringkv/hashring/protocol/record"
	"ringkv/node/replica"
)

// This file is node/handoff and node/repair.

// epochBegins makes the node refuse requests of earlier epochs.
func (n *node) epochBegins(epoch int) {
	if epoch > n.epoch {
		n.sync()
		n.epoch, n.fetched = epoch, [keys]bool{}
	}
}

// move begins the next epoch, once all replicas are in sync. The other nodes drop their copies.
func (w *world) move() {
	latest := len(w.sets) - 1
	if !w.allInSync(latest) {
		return
	}
	for id := range w.nodes {
		if n := &w.nodes[id]; !slices.Contains(w.sets[latest], id) {
			n.epochBegins(latest)
			n.disk = disk{epoch: latest, inSync: -1, fence: n.fence}
		}
	}
	w.sets = append(w.sets, w.rng.Perm(len(w.nodes))[:replicas])
	w.logf("epoch %d: %v", latest+1, w.sets[latest+1])
}

func (w *world) allInSync(epoch int) bool {
	return !slices.ContainsFunc(w.sets[epoch], func(id int) bool {
		n := &w.nodes[id]
		return n.epoch != epoch || n.inSync != epoch || n.damaged != [keys]bool{}
	})
}

// fetch gets one key from a majority of the earlier replicas, unless the node has it.
func (n *node) fetch(key int) bool {
	if n.inSync == n.epoch || n.fetched[key] {
		return true
	}
	w, skip := n.w, n.w.rng.IntN(replicas)
	earlier := slices.Delete(slices.Clone(w.sets[n.epoch-1]), skip, skip+1)
	if n.damaged[key] || w.nodes[earlier[0]].damaged[key] || w.nodes[earlier[1]].damaged[key] {
		return false
	}
	n.sync()
	for _, id := range earlier {
		other := &w.nodes[id]
		other.epochBegins(n.epoch)
		n.records[key].Ballot = record.Later(n.records[key].Ballot, other.records[key].Ballot)
		n.clock.Observe(n.records[key].Ballot)
		n.fence = record.Later(n.fence, other.fence)
		n.nextWatermark = record.Later(n.nextWatermark, other.watermark)
		if w.without != ceilingMoves {
			n.raiseCeiling(other.ceiling)
		}
	}
	for _, id := range earlier {
		seen, _ := replica.Seen(w.nodes[id].records[key], w.nodes[id].watermark)
		n.merge(key, seen)
	}
	n.fetched[key] = true
	return true
}

// catchUp fetches a few more keys of the latest epoch. With the last one, the node is in sync.
func (n *node) catchUp() {
	latest := len(n.w.sets) - 1
	if n.inSync == latest || !slices.Contains(n.w.sets[latest], n.id) {
		return
	}
	n.epochBegins(latest)
	for key := range 1 + n.w.rng.IntN(2*keys) {
		if key < keys && !n.fetch(key) {
			return
		}
	}
	if n.fetched[keys-1] && !slices.Contains(n.fetched[:], false) {
		n.sync()
		if n.inSync = latest; n.ceiling.After(n.highestCeiling()) {
			n.movedCeiling = n.ceiling
		}
		n.forget(n.nextWatermark)
	}
}

// merge copies another replica's record, if it is newer.
func (n *node) merge(key int, rec record.Record) {
	n.sync()
	own, _ := replica.Seen(n.records[key], n.watermark)
	if rec.Version.After(own.Version) && !n.damaged[key] {
		n.store(key, rec)
	}
}

// compare is anti-entropy for one key.
func (n *node) compare(other *node, key int) {
	if n.inSync == n.epoch && other.inSync == n.epoch && other.epoch == n.epoch && !other.damaged[key] {
		n.merge(key, other.records[key])
	}
}

// forget raises the GC watermark, and keeps only the ballots of the tombstones up to it.
func (n *node) forget(watermark record.Version) {
	n.watermark = record.Later(n.watermark, watermark)
	for key, rec := range n.records {
		if rec.Deleted && !rec.Version.After(n.watermark) {
			n.records[key] = record.Record{Ballot: rec.Ballot}
		}
	}
}

// collect removes the tombstones up to a version: all replicas are fenced, get the newest records, and
// forget. It spares a lock delay, which is far shorter than the age of a real collected tombstone.
func (c *client) collect(upTo record.Version) {
	w, epoch := c.w, len(c.w.sets)-1
	each := func(step func(n *node)) {
		for _, id := range w.sets[epoch] {
			if w.rng.IntN(4) == 0 {
				c.pause()
			}
			if !w.allInSync(epoch) {
				c.giveUp()
			}
			w.nodes[id].sync()
			step(&w.nodes[id])
		}
	}
	var newest [keys]record.Record
	each(func(n *node) {
		n.fence = record.Later(n.fence, upTo)
		for key, rec := range n.records {
			if newest[key] = record.Newer(newest[key], rec); rec.Delayed(c.wall()) {
				c.giveUp()
			}
		}
	})
	each(func(n *node) {
		for key, rec := range newest {
			n.merge(key, rec)
		}
	})
	each(func(n *node) {
		w.logf("node %d collects up to %v", n.id, upTo)
		n.forget(upTo)
	})
}

// restore repairs a damaged record by a ballot of the other replicas. The node has lost its promise.
func (c *client) restore(n *node, key int) {
	o := c.on(key)
	for o.above = n.records[key].Version; n.damaged[key]; c.pause() {
		epoch, ballot := n.epoch, n.clock.Next(o.above)
		others := slices.DeleteFunc(slices.Clone(c.w.sets[epoch]), func(id int) bool { return id == n.id })
		if len(others) == replicas {
			return
		}
		c.send(request{op: opPrepare, key: key, epoch: epoch, version: ballot}, others)
		a, b := o.hear(), o.hear()
		if a.status != granted || b.status != granted || n.epoch != epoch || !n.damaged[key] {
			continue
		}
		newest := record.Newer(a.record, b.record)
		rec := newest
		rec.Key, rec.Version, rec.Derived = c.w.names[key], ballot, true
		rec.Origin, rec.Deleted = newest.Known(), !newest.Exists()
		n.sync()
		n.damaged[key], n.records[key].Ballot = false, record.Version{}
		n.store(key, rec)
		c.w.logf("node %d has repaired key %d at %v", n.id, key, ballot)
		c.send(request{op: opAccept, key: key, epoch: epoch, record: rec,
			parent: lineage.ParentOf(newest)}, others)
	}
}

// unlock is a round of the nodes: it frees the keys that some replica stores with a session which has
// ended, or which Consul's list may lack.
func (w *world) unlock() {
	for key := range keys {
		for _, id := range sessionIDs {
			holds := func(n int) bool { return w.nodes[n].records[key].Holder() == id }
			if (!w.alive[id] || w.troubled) && slices.ContainsFunc(w.sets[len(w.sets)-1], holds) {
				w.begin(func(c *client) { c.freeIfEnded(key, id) })
			}
		}
	}
}
