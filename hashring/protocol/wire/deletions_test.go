package wire

import (
	"reflect"
	"testing"

	"ringkv/hashring/protocol/record"
)

func decodedList(o *DeletionOptions) (*DeletionOptions, error) {
	var got Request
	frame := requestFrame(nil, 1, new(listOf(ListOptions{Deletions: o})))
	err := decodeRequest(frame[headerSize+1+idSize:], false, testMax, replicaSets{}, &got)
	return got.List.Deletions, err
}

func TestTheStepsOfADeletionArriveWhole(t *testing.T) {
	announced := record.Deletion{ID: versionOf(1), Prefix: "prefix/"}
	committed := record.Deletion{ID: versionOf(1), Prefix: "prefix/", Version: versionOf(3), Spared: []string{"prefix/a", "prefix/b"}}
	for _, want := range []*DeletionOptions{
		{Step: AnnounceDeletion, Deletion: announced, NameAfter: versionOf(5), Seen: []record.Version{versionOf(7)}, NameLocked: true},
		{Step: CommitDeletion, Deletion: committed},
		{Known: []record.Version{versionOf(1), versionOf(3)}, AsStored: true},
	} {
		if got, err := decodedList(want); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, %v, want %+v", got, err, want)
		}
	}
	unsorted := committed
	unsorted.Spared = []string{"prefix/b", "prefix/a"}
	for _, wrong := range []*DeletionOptions{
		{Step: CommitDeletion, Deletion: announced}, {Step: CommitDeletion, Deletion: unsorted}, {Step: EndDeletion + 1},
	} {
		if _, err := decodedList(wrong); err == nil {
			t.Errorf("%+v is accepted", wrong)
		}
	}
}

func TestTheReportOfADeletionArrivesWhole(t *testing.T) {
	want := reportOf(SlotReport{Deletions: &DeletionReport{Newest: versionOf(3), Named: []string{"a"}, NamesTooMany: true,
		Sweep: SweepFails, Standing: []StandingDeletion{{ID: versionOf(1), Prefix: "a", Written: 2, Keys: 3}}}})
	var got Response
	err := decodeResponse(responseFrame(nil, 1, &want)[headerSize+1+idSize:], false, testMax, replicaSets{}, &got)
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v, want %+v", got.Report, err, want.Report)
	}
}
