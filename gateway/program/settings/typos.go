package settings

import (
	"flag"
	"strings"
)

// This file finds the command, flag or variable that a mistyped name stands for.

// ClosestName returns the candidate from which name differs by the fewest typos, ignoring case, or "" if none is close.
// A name of up to four letters may have one typo, and a longer one two. Among equals, the first candidate wins.
func ClosestName(name string, candidates []string) (closest string) {
	allowed := min(2, (len(name)+1)/3) // none for one letter, which is one typo away from every other
	for _, candidate := range candidates {
		if typos := editDistance(strings.ToUpper(name), strings.ToUpper(candidate)); typos <= allowed {
			closest, allowed = candidate, typos-1
		}
	}
	return closest
}

// withClosestFlag adds a suggestion to package flag's message about an unknown flag, and leaves other messages as they
// are. Package flag has no error type for that. others has the flags that the program handles outside of fs.
func withClosestFlag(fs *flag.FlagSet, message string, others ...string) string {
	name, isUnknown := strings.CutPrefix(message, "flag provided but not defined: -")
	var known []string
	fs.VisitAll(func(f *flag.Flag) { known = append(known, f.Name) })
	if meant := ClosestName(name, append(known, others...)); isUnknown && meant != "" && meant != name {
		return message + ": did you mean -" + meant + "?"
	}
	return message
}

// editDistance returns how many bytes have to be inserted, deleted, replaced or swapped with their neighbour to turn
// one text into the other.
func editDistance(a, b string) int {
	beforeLast, last, row := make([]int, len(b)+1), make([]int, len(b)+1), make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		beforeLast, last, row = last, row, beforeLast
		row[0] = i + 1
		for j := range len(b) {
			replaced := last[j]
			if a[i] != b[j] {
				replaced++
			}
			row[j+1] = min(replaced, row[j]+1, last[j+1]+1)
			if i > 0 && j > 0 && a[i] == b[j-1] && a[i-1] == b[j] {
				row[j+1] = min(row[j+1], beforeLast[j-1]+1)
			}
		}
	}
	return row[len(b)]
}
