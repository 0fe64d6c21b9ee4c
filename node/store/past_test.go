package store_test

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/node/store"
)

func never(int) store.Counts { return store.Counts{} }

func at(version uint64) record.Version {
	return record.Version{HLC: version, Writer: math.MaxUint64}
}

// tells asks for the past page by page, and returns it as "a@1=one b@2=- …".
func (s *subject) tells(q asof.Query, counts func(int) store.Counts) string {
	s.Helper()
	var told []string
	for {
		lines, next, err := s.store.Past(s.Context(), q, counts)
		if err != nil {
			s.Fatalf("Past(%+v): %v", q, err)
		}
		if len(lines) > q.Most || (len(lines) == 0 && next != nil) {
			s.Fatalf("Past(%+v) has %d lines, and goes on at %v", q, len(lines), next)
		}
		for _, l := range lines {
			value := string(l.Value)
			if l.Deleted {
				value = "-"
			}
			if l.Size != len(l.Value) && q.Values {
				s.Errorf("%q has %d bytes, and its size is %d", l.Value, len(l.Value), l.Size)
			}
			told = append(told, fmt.Sprintf("%s@%d=%s", l.Key, l.Version.HLC, value))
		}
		if next == nil {
			return strings.Join(told, " ")
		}
		q.After = *next
	}
}

func doesItKnowThePast(s *subject) {
	s.open()
	again := put("b/1", "four", 9)
	again.Origin = record.Version{HLC: 4, Writer: 7}
	s.apply(put("b/1", "one", 1), put("b/2", "two", 2))
	s.apply(put("b/1", "three", 3), put("a", "five", 5), tombstone("b/2", 6))
	s.apply(record.Record{Key: "b/2", Ballot: record.Version{HLC: 7}})
	s.apply(again, put("b/2", "ten", 10), put("c", "eleven", 11))
	all := "a@5=five b/1@1=one b/1@3=three b/1@4=four b/1@9=four b/2@2=two b/2@6=- b/2@10=ten " +
		"c@11=eleven"
	for range 2 {
		for _, c := range []struct {
			key, prefix string
			from, to    uint64
			want        string
		}{
			{"", "", 0, 99, all},
			{"", "b/", 2, 2, "b/1@1=one b/2@2=two"},
			{"", "b/", 4, 4, "b/1@4=four b/2@2=two"},
			{"", "b/", 6, 6, "b/1@4=four b/2@6=-"},
			{"", "b/", 8, 8, "b/1@4=four"},
			{"", "b/", 2, 7, "b/1@1=one b/1@3=three b/1@4=four b/2@2=two b/2@6=-"},
			{"", "b/", 7, 10, "b/1@4=four b/1@9=four b/2@10=ten"},
			{"b/1", "", 3, 9, "b/1@3=three b/1@4=four b/1@9=four"},
			{"b/", "", 0, 99, ""},
			{"", "d", 0, 99, ""},
		} {
			for _, most := range []int{1, 2, 100} {
				q := asof.Query{Key: c.key, Prefix: c.prefix, From: at(c.from), To: at(c.to),
					Values: true, Most: most}
				if got := s.tells(q, never); got != c.want {
					s.Errorf("%q and %q from %d to %d, %d at a time: %s, want %s", c.key, c.prefix,
						c.from, c.to, most, got, c.want)
				}
			}
		}
		s.reopen()
	}
	var date time.Time
	s.apply(put("d", "one", 12))
	drop := store.Batch{Drop: []int{hashring.SlotOf("d")}, Date: func(t time.Time) { date = t },
		Records: []record.Record{put("d", "two", 13)}}
	if err := s.store.Apply(drop); err != nil {
		s.Fatal(err)
	}
	counts := func(slot int) (c store.Counts) {
		if slices.Contains(drop.Drop, slot) {
			c.Dropped = date
		}
		return c
	}
	q := asof.Query{Key: "d", To: at(99), Values: true, Most: 10}
	if got := s.tells(q, counts); got != "d@13=two" {
		s.Errorf("after a drop: %s, want only what was stored since", got)
	}
	if err := s.store.Close(); err != nil {
		s.Fatal(err)
	}
	if _, _, err := s.store.Past(s.Context(), q, never); !errors.Is(err, store.ErrClosed) {
		s.Errorf("Past after Close: %v", err)
	}
}
