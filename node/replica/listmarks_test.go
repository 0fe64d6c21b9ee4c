package replica_test

import (
	"fmt"
	"reflect"
	"testing"
	"testing/synctest"

	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/node/store"
)

func TestAListOfNamesReadsOnlyRealLocksAndOpenBallots(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		synctest.Wait()
		kinds := []record.Record{{Lock: new(record.Lock)}, {Origin: ver(1)}, {Lock: new(record.Lock), Origin: ver(1)},
			{Lock: &record.Lock{Index: 3}}, {Ballot: ver(9)}}
		const each = 10 // too many for a page that is made at once, from the cache
		var want []record.Record
		for i := range each * len(kinds) {
			rec := kinds[i%len(kinds)]
			rec.Key, rec.Version, rec.Derived = fmt.Sprintf("dir/%02d", i), ver(2), true
			want = append(want, rec)
		}
		if err := f.store.Apply(store.Batch{Records: want}); err != nil {
			t.Fatal(err)
		}
		got := f.want(&wire.Request{Op: wire.OpList, Key: "dir/", Limit: wire.MaxList, HeadOnly: true}, wire.OK).Report.Records
		if !reflect.DeepEqual(got, want) {
			t.Errorf("the list has %+v, want %+v", got, want)
		}
		if read := f.store.keysRead.Load(); read != 2*each {
			t.Errorf("the list has read %d records, want %d", read, 2*each)
		}
	})
}
