package replica

import (
	"testing"

	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

func TestTheDigestOfAStatusCoversEveryField(t *testing.T) {
	seen := map[uint64]bool{}
	for _, status := range [][]wire.SlotStatus{
		nil, {{}}, {{}, {}}, {{Slot: 1}}, {{InSync: 1}}, {{Current: true}}, {{Digest: 1}},
		{{Watermark: record.Version{HLC: 1}}}, {{Watermark: record.Version{Writer: 1}}},
		{{Digest: 1}, {Slot: 1}}, {{}, {Slot: 1, Digest: 1}},
	} {
		digest := statusDigest(status)
		if seen[digest] {
			t.Errorf("%+v has the digest of another status", status)
		}
		seen[digest] = true
	}
}
