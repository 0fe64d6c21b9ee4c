package migration

import (
	"cmp"
	"context"
	"errors"
	"slices"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/record"
	"ringkv/hashring/poll"
)

// This file puts back what a table has lost and Consul's copy still has: the pins, and the folders of a migration that
// hadn't ended. Any program does it, before it replaces the copy or grants a lock.

// recall reads the table, and first gives it what it has lost since the copy was made.
func (m *Migration) recall(ctx context.Context, c tableCopy) (*table, error) {
	t, err := m.readTable(ctx)
	if err == nil && t.mayHaveLostFoldersOf(c.Table) {
		if err := m.recallFolders(ctx, c); err != nil {
			return nil, err
		}
		t, err = m.readTable(ctx)
	}
	if err != nil || !t.hasLostPinsOf(c.Table) {
		return t, err
	} else if err := m.Own.CheckCluster(ctx); err != nil {
		return nil, err
	}
	return m.edit(ctx, func(t *table) bool {
		lost := t.hasLostPinsOf(c.Table)
		t.takePinsOf(c.Table)
		return lost
	})
}

// readTable reads the table without publishing it.
func (m *Migration) readTable(ctx context.Context) (*table, error) {
	rec, err := m.Store.Get(ctx, record.FoldersKey, consistent)
	if err != nil {
		return nil, err
	}
	return decodeTable(rec)
}

// hasLostPinsOf reports whether t lacks a pin of an earlier table. A pin that ends becomes a former one for good, so
// only the loss of all nodes, or a move by release 0.4, takes it away.
func (t *table) hasLostPinsOf(earlier *table) bool {
	for pin := range earlier.FormerPins {
		if !t.hadPin(pin) {
			return true
		}
	}
	return slices.ContainsFunc(without(earlier.Pins, t.Pins), func(pin string) bool { return !t.hadPin(pin) })
}

func (t *table) hadPin(pin string) bool {
	_, had := t.FormerPins[pin]
	return had
}

func (t *table) takePinsOf(earlier *table) {
	t.Pins = append(t.Pins, slices.DeleteFunc(without(earlier.Pins, t.Pins), t.hadPin)...)
	for pin, turn := range earlier.FormerPins {
		if !t.hadPin(pin) {
			t.noteFormerPin(pin, turn, earlier.PinsUntil[pin])
		}
	}
}

// recalledTable returns the latest table once recall has nothing to add to it, nil if none is known. Consul is asked
// once for each table.
func (m *Migration) recalledTable(ctx context.Context) (*table, error) {
	for try := 0; ; try++ {
		t := m.seen.Load()
		if t == m.recalled.Load() || t.Format == 0 { // see addPins
			return t, nil
		}
		c, err := m.readCopy(ctx, consul.QueryOptions{})
		if last := m.recalled.Load(); err == nil && last != nil { // among nodes of release 0.4, nobody may write the copy
			c.Table.takePinsOf(last)
		}
		if isDenied(err) { // under a policy that names only the placement, no copy is written either
			return t, nil
		} else if err == nil && !t.hasLostPinsOf(c.Table) && (try > 0 || !t.mayHaveLostFoldersOf(c.Table)) {
			m.recalled.Store(t)
			return t, nil
		} else if err == nil && try > 1 {
			err = errors.New("the table of folders keeps changing: try again")
		} else if err == nil {
			_, err = m.recall(ctx, c)
		}
		if err != nil {
			return nil, notReady("can't tell whether Consul has had this key before: %.250v", err)
		}
		// The copy may just have been the later of the two.
		_, _ = m.read(ctx) // it sets m.seen also if the flag of this gateway is refused
	}
}

// mayHaveLostFoldersOf reports whether recallFolders may have something to do.
func (t *table) mayHaveLostFoldersOf(earlier *table) bool {
	return len(t.Folders) == 0 && len(earlier.Enforced) > 0
}

// recallFolders gives a table without folders those of a migration that hadn't ended. So nodes refuse Consul's keys
// before the first gateway runs. As in enter.go, the folders are entering first, and are withdrawn if they would hide a
// key. The copy isn't replaced meanwhile, and renews no lease of the new table.
func (m *Migration) recallFolders(ctx context.Context, c tableCopy) error {
	folders, index, err := m.earlierOwners(ctx, c)
	earlier := &table{Folders: folders, Enforced: c.Table.Enforced}
	if err != nil || len(newLayout(earlier, nil).refused) == 0 {
		return err
	} else if err := m.Own.CheckCluster(ctx); err != nil {
		return err
	}
	folders.lose(m.Router.Now(), index)
	entering := new(table)
	hidden, err := m.keyHiddenBy(ctx, earlier)
	if err == nil && hidden == "" {
		if entering, _, err = m.announce(ctx, earlier.Enforced); err != nil || len(entering.Folders) > 0 {
			return err
		}
		poll.Pause(ctx, leaseWait)
		hidden, err = m.keyHiddenBy(ctx, earlier)
	}
	if err = cmp.Or(err, ctx.Err()); err != nil {
		return err
	}
	t, err := m.edit(ctx, func(t *table) bool {
		if len(t.Folders) > 0 || hidden == "" && t.version != entering.version {
			return false
		}
		announced := len(t.Entering)
		t.Entering = slices.DeleteFunc(t.Entering, func(folder string) bool { return slices.Contains(earlier.Enforced, folder) })
		if hidden != "" {
			return len(t.Entering) < announced
		}
		t.Folders, t.Enforced, t.Ties = folders, earlier.Enforced, c.Table.Ties
		t.Entering = t.lacks(t.Entering)
		t.takePinsOf(c.Table)
		return true
	})
	if err == nil && hidden == "" && len(t.Folders) == 0 {
		return errors.New("the table has changed meanwhile")
	}
	return err
}

// keyHiddenBy returns a key of ringkv in the enforced folders that t gives to Consul, "" if there is none.
func (m *Migration) keyHiddenBy(ctx context.Context, t *table) (key string, err error) {
	l := newLayout(t, nil)
	for i := 0; i < len(t.Enforced) && key == "" && err == nil; i++ {
		key, err = m.firstKey(ctx, l, t.Enforced[i], func(key string) bool { return l.storeOf(key) == inConsul },
			func(string, record.Version) bool { return true })
	}
	return key, err
}

// afterLoss is recallFolders for a program that has just read a table without folders, in rec. It returns the record
// afterwards. A cluster that has lost nothing must not need Consul, so if that doesn't answer, keepCopy does the work.
func (m *Migration) afterLoss(ctx context.Context, rec record.Record) (record.Record, error) {
	if l := m.last.Load(); l != nil && !l.fromCopy && len(l.table.Folders) == 0 {
		return rec, nil
	}
	asking, cancel := context.WithTimeout(ctx, dissentInterval)
	defer cancel()
	c, err := m.readCopy(asking, consul.QueryOptions{})
	earlier := cmp.Or(c.Table, m.fromCopy.Load())
	if earlier == nil || len(earlier.Enforced) == 0 {
		return rec, nil
	} else if err == nil {
		m.fromCopy.Store(c.Table) // no request is served without a table meanwhile
		ctx, cancel = context.WithTimeout(ctx, copyTimeout)
		defer cancel()
		if err = m.recallFolders(ctx, c); err == nil {
			rec, err = m.Store.Get(ctx, record.FoldersKey, consistent)
		}
	}
	if err != nil {
		return rec, notReady("an earlier cluster has left folders in Consul, and they can't be entered into %s yet: %.200v",
			record.FoldersKey, err)
	}
	return rec, nil
}
