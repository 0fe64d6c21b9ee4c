package aged

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"time"
)

// ScatteredFolder holds the keys of Workload.ScatteredKeys.
const ScatteredFolder = "secrets/logical/"

// Scattered returns an hour in which so many keys are stored, and nothing else happens.
func Scattered(keys int) *Workload { return &Workload{Age: time.Hour, ScatteredKeys: keys} }

// ScatteredKey returns one of Workload.ScatteredKeys. Its name has 80 bytes, and its value 100. Both come from hashes,
// so the order of n is a random order of names, and a backup can't compress them to nothing.
func ScatteredKey(n int) (key, value string) {
	name := sha256.Sum256(binary.BigEndian.AppendUint64(nil, uint64(n)))
	head := sha256.Sum256(name[:])
	tail := sha256.Sum256(head[:])
	return ScatteredFolder + hex.EncodeToString(name[:]), hex.EncodeToString(head[:]) + hex.EncodeToString(tail[:18])
}

func (w Workload) scatteredWrites(left time.Duration) (writes []write) {
	storedAfter := func(d time.Duration) int {
		return int(int64(w.ScatteredKeys) * int64(d/time.Second) / int64(w.Age/time.Second))
	}
	for n := storedAfter(w.Age - left); n < storedAfter(w.Age-left+time.Second); n++ {
		key, value := ScatteredKey(n)
		writes = append(writes, write{key: key, value: []byte(value), plain: true, final: true})
	}
	return writes
}
