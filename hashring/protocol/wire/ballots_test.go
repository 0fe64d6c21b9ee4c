package wire

import (
	"errors"
	"slices"
	"strings"
	"testing"
)

func TestTheLongestVotesFitIntoAFrame(t *testing.T) {
	votes := slices.Repeat([]Vote{{Granted: true, Type: strings.Repeat("t", MaxType)}}, maxProposals)
	if size := len(responseFrame(nil, 1, &Response{Status: OK, Votes: votes})); size > frameLimit(1) {
		t.Errorf("the votes take %d bytes, and a frame has up to %d", size, frameLimit(1))
	}
	tooLong := &Response{Status: OK, Votes: []Vote{{Type: votes[0].Type + "t"}}}
	body := frameBody(t, responseFrame(nil, 1, tooLong), kindResponse, 1)
	if err := decodeResponse(body, false, testMax, replicaSets{}, new(Response)); !errors.Is(err, errTypeTooLong) {
		t.Errorf("a vote with too long a type is decoded with %v", err)
	}
}
