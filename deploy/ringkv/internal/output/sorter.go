package output

import (
	"bufio"
	"cmp"
	"container/heap"
	"encoding/binary"
	"errors"
	"io"
	"slices"
	"strings"

	"ringkv/hashring/protocol/record"
)

const (
	defaultRunSize = 8 << 20 // bytes that a Sorter sorts in memory at a time
	itemOverhead   = 64      // bytes of memory for an item, besides its data
)

// A Sorter puts any number of items in the order of their versions, by an external merge sort. Items with the same
// version keep their order. It takes 8 MiB of memory, and 4 KiB more for each 8 MiB of items. The zero value is empty.
// It is not safe for concurrent use.
type Sorter struct {
	runSize int // 0 for defaultRunSize

	items []sortedItem // the run that is being collected
	size  int          // the bytes that items takes
	runs  TempBuffer
	ends  []int64 // where each run ends in runs
}

type sortedItem struct {
	itemHead
	key  string
	data []byte
}

// An itemHead precedes the key and the data of an item in a run.
type itemHead struct {
	Version       record.Version
	KeySize, Size int64
}

func (a sortedItem) compare(b sortedItem) int {
	return cmp.Or(strings.Compare(a.key, b.key), a.Version.Compare(b.Version))
}

// Add adds a copy of data.
func (s *Sorter) Add(version record.Version, data []byte) error { return s.AddByKey("", version, data) }

// AddByKey is Add for items that are sorted by their keys first.
func (s *Sorter) AddByKey(key string, version record.Version, data []byte) error {
	s.items = append(s.items, sortedItem{itemHead{version, int64(len(key)), int64(len(data))}, key, slices.Clone(data)})
	s.size += len(key) + len(data) + itemOverhead
	if s.size < cmp.Or(s.runSize, defaultRunSize) {
		return nil
	}
	return s.endRun()
}

func (s *Sorter) endRun() error {
	slices.SortStableFunc(s.items, sortedItem.compare)
	for _, item := range s.items {
		if err := binary.Write(&s.runs, binary.BigEndian, item.itemHead); err != nil {
			return err
		}
		if _, err := s.runs.Write(append([]byte(item.key), item.data...)); err != nil {
			return err
		}
	}
	s.items, s.size, s.ends = nil, 0, append(s.ends, s.runs.size)
	return nil
}

// Each calls do with the data of each item, after the last Add. The data is valid only during the call.
func (s *Sorter) Each(do func(data []byte) error) error {
	if len(s.ends) > 0 {
		return s.merge(do)
	}
	slices.SortStableFunc(s.items, sortedItem.compare)
	for _, item := range s.items {
		if err := do(item.data); err != nil {
			return err
		}
	}
	return nil
}

func (s *Sorter) merge(do func(data []byte) error) error {
	if err := s.endRun(); err != nil {
		return err
	}
	all, err := s.runs.Reader()
	if err != nil {
		return err
	}
	var runs runHeap
	var start int64
	for i, end := range s.ends {
		if err := runs.resume(&run{number: i, in: bufio.NewReader(io.NewSectionReader(all, start, end-start))}); err != nil {
			return err
		}
		start = end
	}
	var data []byte
	for len(runs) > 0 {
		first := heap.Pop(&runs).(*run)
		data = slices.Grow(data[:0], int(first.next.Size))[:first.next.Size]
		if _, err := io.ReadFull(first.in, data); err != nil {
			return ExplainTempFile(err)
		}
		if err := cmp.Or(do(data), runs.resume(first)); err != nil {
			return err
		}
	}
	return nil
}

// Close discards the items.
func (s *Sorter) Close() {
	s.runs.Close()
	s.items, s.size, s.ends = nil, 0, nil
}

// A run is a sorted part of the items, of which the head of the next has been read.
type run struct {
	number int
	in     *bufio.Reader
	next   sortedItem // without its data
}

// A runHeap has the run with the earliest next item first.
type runHeap []*run

// resume reads the head of a run's next item, and adds the run unless it has ended.
func (h *runHeap) resume(r *run) error {
	err := binary.Read(r.in, binary.BigEndian, &r.next.itemHead)
	if errors.Is(err, io.EOF) {
		return nil
	} else if err != nil {
		return ExplainTempFile(err)
	}
	key := make([]byte, r.next.KeySize)
	if _, err := io.ReadFull(r.in, key); err != nil {
		return ExplainTempFile(err)
	}
	r.next.key = string(key)
	heap.Push(h, r)
	return nil
}

func (h runHeap) Len() int      { return len(h) }
func (h runHeap) Swap(i, j int) { h[i], h[j] = h[j], h[i] }
func (h *runHeap) Push(r any)   { *h = append(*h, r.(*run)) }

func (h runHeap) Less(i, j int) bool {
	return cmp.Or(h[i].next.compare(h[j].next), h[i].number-h[j].number) < 0
}

func (h *runHeap) Pop() any {
	last := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return last
}
