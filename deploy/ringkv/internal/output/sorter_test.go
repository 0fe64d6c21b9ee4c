package output

import (
	"fmt"
	"slices"
	"testing"

	"ringkv/hashring/protocol/record"
)

func TestASorterIsStableAndHoldsOneRun(t *testing.T) {
	const items, times = 1000, 7
	var want []string
	for time := range times {
		for i := range items {
			if i*3%times == time {
				want = append(want, fmt.Sprint(i))
			}
		}
	}
	for _, runSize := range []int{1, 1000, defaultRunSize} {
		s := Sorter{runSize: runSize}
		for i := range items {
			if err := s.Add(record.Version{HLC: uint64(i * 3 % times)}, fmt.Append(nil, i)); err != nil || s.size >= runSize {
				t.Fatalf("runs of %d bytes: %d bytes are in memory, %v", runSize, s.size, err)
			}
		}
		var got []string
		err := s.Each(func(data []byte) error {
			got = append(got, string(data))
			return nil
		})
		s.Close()
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("runs of %d bytes: %v, %v", runSize, got, err)
		}
	}
}
