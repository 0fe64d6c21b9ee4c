package backups

import (
	"bytes"
	"slices"
	"testing"
)

func encryptedBackup(t testing.TB) []byte {
	public, _ := newKey(t)
	in := newMemory()
	name, err := publish(t, in, public, twoKeys)
	if err != nil {
		t.Fatal(err)
	}
	return in.files[name]
}

func TestDamageShowsWithoutThePrivateKey(t *testing.T) {
	whole := encryptedBackup(t)
	if !matchesChecksum(bytes.NewReader(whole)) {
		t.Fatal("a whole backup doesn't match its checksum")
	}
	for i := range whole {
		if matchesChecksum(bytes.NewReader(whole[:i])) {
			t.Errorf("a cut at %d goes unnoticed", i)
		}
		flipped := slices.Clone(whole)
		flipped[i] ^= 1 << (i % 8)
		if matchesChecksum(bytes.NewReader(flipped)) {
			t.Errorf("a flipped bit at %d goes unnoticed", i)
		}
	}
}

func TestTheChecksumCoversAFileBeyondItsBuffers(t *testing.T) {
	public, _ := newKey(t)
	l := &timeline{t: t, in: newMemory(), to: public, padding: 2 * bufferSize}
	file := l.in.files[l.add(0, 0, 1)]
	if !matchesChecksum(bytes.NewReader(file)) {
		t.Error("a whole backup doesn't match its checksum")
	}
	if file[len(file)-1]++; matchesChecksum(bytes.NewReader(file)) {
		t.Error("a change of its last byte goes unnoticed")
	}
}

// Anything may lie in a place under a backup's name.
func FuzzMatchesChecksum(f *testing.F) {
	f.Add(encryptedBackup(f))
	f.Add([]byte("--- \n"))
	f.Fuzz(func(t *testing.T, file []byte) {
		if matchesChecksum(bytes.NewReader(file)) && matchesChecksum(bytes.NewReader(append(slices.Clip(file), 1))) {
			t.Error("a file matches with and without one more byte")
		}
	})
}
