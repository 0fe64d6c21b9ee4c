package coordinator

import (
	"context"
	"errors"
	"fmt"

	"ringkv/hashring"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// This file reads the keys of a Snapshot. It merges the pages of the senders, and asks each for its next page while the
// caller is busy with the present one.

const (
	// A sender's page has at least so many keys and bytes, however small its share of the slots is.
	minPageKeys  = 16
	minPageBytes = 16 << 10
)

var errNotOpen = errors.New("a snapshot has to be listed before its keys are read")

// A pageForm says what the pages of a scan have.
type pageForm struct {
	prefix, separator string
	values, sizes     bool
}

// A snapshotScan is the state of a Snapshot between two Lists.
type snapshotScan struct {
	*Snapshot
	pageForm
	position string // all keys up to this one have been returned or skipped
	streams  []stream
	disputed []record.Record // the rest of the overlay
}

// A stream is the keys of one sender.
type stream struct {
	sender
	page      wire.PageReader
	pageBytes int // the size of that page
	hasBegun  bool
	next      string // see wire.SnapshotReport
	isAtEnd   bool   // no page follows the present one
	pageKeys  int    // the size of the next page, before the sender's share
	head      wire.PageKey
	hasHead   bool
}

// list is Coordinator.List.
func (s *Snapshot) list(ctx context.Context, c *Coordinator, prefix, after string, limit int, opt ReadOptions) (
	page Page, err error,
) {
	if !s.isOpen {
		if err := s.open(ctx, c); err != nil {
			return Page{}, err
		}
	}
	if after >= wire.Behind(prefix) {
		return Page{}, nil
	}
	if err := c.admitList(ctx, c.lists, true); err != nil {
		return Page{}, err
	}
	defer c.lists.Release(1)
	form := pageForm{prefix: prefix, separator: opt.Separator, values: opt.Values, sizes: opt.Values && opt.Sizes}
	if len(form.separator) > wire.MaxKey {
		form.separator = ""
	}
	page.Next = after
	err = s.withFailover(ctx, func() (err error) {
		if s.scan == nil || s.scan.pageForm != form || s.scan.position != page.Next {
			s.scan, err = s.newScan(form, page.Next, limit)
		}
		if err == nil {
			err = s.scan.fill(ctx, &page, limit)
		}
		if err != nil || page.Next == "" {
			s.scan = nil
		}
		return err
	})
	if err != nil {
		return Page{}, err
	}
	return page, nil
}

func (s *Snapshot) newScan(form pageForm, after string, limit int) (*snapshotScan, error) {
	slots := s.agreed
	slots.AddAll(&s.merged)
	senders, err := s.sendersOf(&slots)
	if err != nil {
		return nil, err
	}
	first, _ := s.findInOverlay(max(after, form.prefix))
	scan := &snapshotScan{Snapshot: s, pageForm: form, position: after, disputed: s.overlay[first:],
		streams: make([]stream, len(senders))}
	for i := range senders {
		scan.streams[i] = stream{sender: senders[i], next: after, pageKeys: limit + 1} // one more shows whether the list ends
		scan.askForPage(&scan.streams[i])
	}
	return scan, nil
}

func (s *snapshotScan) askForPage(st *stream) {
	share := func(whole int) int { return whole * st.slots.Len() / (s.agreed.Len() + s.merged.Len()) }
	req := s.request(wire.ReadSnapshot, s.pageForm.prefix)
	req.After, req.HeadOnly = st.next, !s.values
	req.List.Separator, req.List.Sizes = s.separator, s.sizes
	req.List.Snapshot.PageKeys = uint64(minPageKeys + share(st.pageKeys))
	req.List.Snapshot.PageBytes = uint64(max(minPageBytes, share(wire.MaxPageBytes)))
	s.send(&st.sender, req)
}

// fill adds keys to a page, and moves its Next behind them.
func (s *snapshotScan) fill(ctx context.Context, page *Page, limit int) error {
	s.renew()
	if page.Keys == nil {
		page.Keys = make([]Listed, 0, min(limit, wire.MaxList))
	}
	for size := 0; ; {
		k, found, err := s.peek(ctx)
		switch {
		case err != nil:
			return err
		case !found:
			page.Next = ""
			return nil
		case len(page.Keys) == limit || size >= pageValues:
			return nil
		}
		page.Keys = append(page.Keys, Listed{Key: k.Key, Version: k.Known, Record: k.Record})
		if k.Record != nil {
			size += len(k.Record.Value)
		}
		s.position = k.Key
		if subfolder, isNested := wire.Subfolder(k.Key, s.pageForm.prefix, s.separator); isNested {
			s.position = wire.Behind(subfolder)
		}
		page.Next = s.position
	}
}

// peek returns the first key behind the position that has a value.
func (s *snapshotScan) peek(ctx context.Context) (_ wire.PageKey, found bool, _ error) {
	for after := s.position; ; {
		var first *wire.PageKey
		for i := range s.streams {
			st := &s.streams[i]
			if err := s.advance(ctx, st, after); err != nil {
				return wire.PageKey{}, false, err
			}
			if st.hasHead && (first == nil || precedes(&st.head, first)) {
				first = &st.head
			}
		}
		for len(s.disputed) > 0 && s.disputed[0].Key <= after {
			s.disputed = s.disputed[1:]
		}
		if len(s.disputed) > 0 && s.disputed[0].Key < wire.Behind(s.pageForm.prefix) {
			if first == nil || s.disputed[0].Key <= first.Key {
				first = new(s.keyOf(s.disputed[0]))
			}
		}
		if first == nil {
			return wire.PageKey{}, false, nil
		}
		if !first.Known.IsZero() {
			return *first, true, nil
		}
		after = first.Key
	}
}

// precedes reports whether a has a lesser key than b, or a newer record of the same key.
func precedes(a, b *wire.PageKey) bool {
	return a.Key < b.Key || (a.Key == b.Key && a.Stored.After(b.Stored))
}

// keyOf returns what a page has of a record of the overlay.
func (f pageForm) keyOf(rec record.Record) wire.PageKey {
	k := wire.PageKey{Key: rec.Key, Stored: rec.Version}
	if !rec.Exists() {
		return k
	}
	k.Known = rec.Known()
	if f.sizes {
		rec.Omitted, rec.Value = uint32(rec.Size()), nil
	}
	if f.values && len(rec.Value) <= record.LargeValue {
		k.Record = &rec
	}
	return k
}

// advance makes the head of a stream its first key behind after, if it has one.
func (s *snapshotScan) advance(ctx context.Context, st *stream, after string) error {
	for !st.hasHead || st.head.Key <= after {
		st.hasHead = false
		if st.page.Len() > 0 {
			if err := st.page.Next(&st.head); err != nil {
				return &senderError{st.source, wire.Reply{Node: st.id, Err: fmt.Errorf("sent a page that can't be read: %w", err)}}
			}
			st.hasHead = true
			continue
		}
		if st.isAtEnd {
			return nil
		}
		if err := s.turnPage(ctx, st); err != nil {
			return err
		}
	}
	return nil
}

// turnPage waits for the next page of a stream. Only from the second page on does it ask ahead, since many callers want one.
func (s *snapshotScan) turnPage(ctx context.Context, st *stream) error {
	isFirst := !st.hasBegun
	if st.replies == nil {
		s.askForPage(st)
	}
	resp, err := s.receive(ctx, &st.sender)
	if err != nil {
		return err
	}
	if resp.Report == nil || resp.Report.Snapshot == nil {
		return &senderError{st.source, wire.Reply{Node: st.id, Err: errors.New("sent no page")}}
	}
	st.page.Reset(resp.Report.Snapshot.Page)
	st.pageBytes = st.page.Len()
	st.next, st.hasBegun = resp.Report.Snapshot.Next, true
	st.isAtEnd = st.next == ""
	st.pageKeys = min(4*st.pageKeys, wire.MaxPageKeys)
	if !st.isAtEnd && !isFirst {
		s.askForPage(st)
	}
	return nil
}

// Buffered returns about how many bytes the Snapshot keeps for its next List.
func (s *Snapshot) Buffered() (bytes int) {
	if s.scan == nil {
		return 0
	}
	for i := range s.scan.streams {
		st := &s.scan.streams[i]
		bytes += st.pageBytes
		if st.replies != nil {
			bytes += st.pageBytes
		}
	}
	return bytes
}

// DropBuffers frees that memory. The next List asks the nodes again. It may run concurrently with Gets.
func (s *Snapshot) DropBuffers() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.scan = nil
}

// get is Coordinator.Get.
func (s *Snapshot) get(ctx context.Context, key string) (newest record.Record, err error) {
	if !s.isOpen {
		return newest, errNotOpen
	}
	if i, found := s.findInOverlay(key); found {
		return s.overlay[i], nil
	}
	if err := s.c.acquire(ctx, s.c.reads, 1); err != nil {
		return newest, err
	}
	defer s.c.reads.Release(1)
	s.renew()
	var slot hashring.SlotSet
	slot.Add(hashring.SlotOf(key))
	err = s.withFailover(ctx, func() error {
		senders, err := s.sendersOf(&slot)
		for i := range senders {
			req := s.request(wire.ReadSnapshot, key)
			req.HeadOnly, req.List.OneKey = false, true
			s.send(&senders[i], req)
		}
		for i := range senders {
			resp, err := s.receive(ctx, &senders[i])
			if err != nil {
				return err
			}
			if resp.Record.Version.After(newest.Version) {
				newest = resp.Record
			}
		}
		return err
	})
	newest.Key = key
	return newest, err
}
