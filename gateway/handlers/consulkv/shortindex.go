package consulkv

import (
	"fmt"
	"math"
	"net/http"
	"regexp"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/handlers/consulapi"
)

// This file is for clients that can't hold an index of 49 bits or more. Micronaut decodes ModifyIndex into a Java
// Integer, and Lua prints a number with 14 digits. Options.ShortIndexes shortens the indexes inside entries for them.
// X-Consul-Index stays whole. Two versions of a key may have the same short or rounded index, so no condition
// takes one.

// shortModulus is a prime, so that all bits of an index count. Short indexes begin at 2: 0 and 1 mean "no value".
const shortModulus = math.MaxInt32 - 18

// useWholeIndex ends the refusal of a short or rounded index.
const useWholeIndex = "send the X-Consul-Index header of the response to a GET of the key, as it is"

// shortIndex returns an index that fits into 31 bits.
func shortIndex(index uint64) uint64 {
	if index <= math.MaxInt32 {
		return index
	}
	return 2 + index%shortModulus
}

// entryIndex returns what an entry shows of an index.
func entryIndex(index uint64, short bool) uint64 {
	if short {
		return shortIndex(index)
	}
	return index
}

// isShort reports whether a client may have taken an index from an entry that this gateway has shortened.
func (s *server) isShort(index uint64) bool {
	return s.ShortIndexes && 1 < index && index <= math.MaxInt32
}

// checkCondition refuses a condition on a short index. An error ends a client's loop of compare-and-set, which would
// go on for ever after "false".
func (s *server) checkCondition(index uint64) error {
	if !s.isShort(index) {
		return nil
	}
	return badRequest(fmt.Sprintf("%d is a short index (-short-indexes), which can't be a condition: %s",
		index, useWholeIndex))
}

// checkConditions is checkCondition for a transaction.
func (s *server) checkConditions(ops consul.TxnOps) error {
	for _, op := range ops {
		switch op.KV.Verb {
		case consul.KVCAS, consul.KVDeleteCAS, consul.KVCheckIndex:
			if err := s.checkCondition(op.KV.Index); err != nil {
				return err
			}
		}
	}
	return nil
}

// condition returns the index in ?cas.
func (s *server) condition(q *query) (index uint64, given bool, err error) {
	index, given, err = q.number("cas")
	if err != nil {
		return 0, given, err
	}
	return index, given, s.checkCondition(index)
}

// pauseForShortIndex delays a blocking query with a short index, as Micronaut sends it. Such a client polls.
func (s *server) pauseForShortIndex(r *http.Request, q *query) {
	if r.Method == http.MethodGet && s.isShort(q.sentIndex) {
		q.pause(r, consulapi.ForeignPause)
	}
}

// roundedIndex matches an index as Lua prints it, such as 3.8805837799858e+14. In a query, the plus becomes a space.
var roundedIndex = regexp.MustCompile(`\b\d\.\d+e[+ ]1[45]\b`)

// adviceIfRounded returns the end of the error for a text that is no index. It is empty unless the text has a rounded
// index, so that other errors are those of Consul.
func adviceIfRounded(text string) string {
	if !roundedIndex.MatchString(text) {
		return ""
	}
	return ". The client has rounded this index: " + useWholeIndex
}
