package keyfile

import (
	"hash/maphash"
	"io"

	"ringkv/hashring/protocol/record"
)

// A Survey is the result of validating a whole file, which an import does before it stores any key.
type Survey struct {
	// Keys is how many keys at the beginning of the file may be stored. With an error, it is 0 if the
	// error puts in doubt how the earlier values are encoded.
	Keys int

	Err     error // the first error in the file
	ErrLine int
	ErrKey  string // the key of that line; empty if it isn't known

	// PossiblyBase64 says that the lines without a version, which are read as text, may be Consul's
	// entries without their flags: all their values are valid base64, and either one is padded or all
	// decode to readable text. LikelyBase64 says that one is padded, which ordinary text hardly is, and that
	// one decodes to readable text, which a random secret doesn't.
	PossiblyBase64, LikelyBase64 bool

	// Held counts the entries of Consul's API that name a session, and HeldKey is the last of them.
	Held    int
	HeldKey string

	seeds [2]maphash.Seed
	last  map[[2]uint64]int // by the hash of a key, its last index; nil if no key is there twice
}

// NewSurvey reads a file up to its first error, or the first record that check refuses. Each call
// of open returns a reader from the beginning of the file.
//
// A file whose keys ascend, as in every export, is read once and in constant memory. Any other is
// read twice, and takes about 50 bytes for each distinct key, however long that is.
func NewSurvey(open func() *Reader, check func(*record.Record) error) *Survey {
	s, ascending, previous := new(Survey), true, ""
	var base64 suspicion
	for file := open(); ; s.Keys++ {
		rec, err := file.Next()
		if err == io.EOF {
			break
		} else if err == nil {
			if file.last == textLine {
				base64.add(rec)
			}
			if file.held {
				s.Held, s.HeldKey = s.Held+1, rec.Key
			}
			err = check(&rec)
		}
		if err != nil {
			s.Err, s.ErrLine, s.ErrKey = err, file.Line(), rec.Key
			if file.tentative() {
				s.Keys = 0
			}
			break
		}
		ascending, previous = ascending && rec.Key > previous, rec.Key
	}
	s.PossiblyBase64, s.LikelyBase64 = base64.possible(), base64.likely()
	if !ascending {
		s.findLast(open())
	}
	return s
}

func (s *Survey) findLast(file *Reader) {
	s.seeds, s.last = [2]maphash.Seed{maphash.MakeSeed(), maphash.MakeSeed()}, map[[2]uint64]int{}
	for i := range s.Keys {
		rec, err := file.Next()
		if err != nil {
			s.Keys, s.Err, s.ErrLine, s.ErrKey = 0, err, file.Line(), ""
			return
		}
		s.last[s.hash(rec.Key)] = i
	}
	if len(s.last) == s.Keys {
		s.last = nil
	}
}

func (s *Survey) hash(key string) [2]uint64 {
	return [2]uint64{maphash.String(s.seeds[0], key), maphash.String(s.seeds[1], key)}
}

// Superseded reports whether the key with that index, counted from 0, comes again later. An import
// skips it, so that the last value wins in whatever order the writes arrive.
func (s *Survey) Superseded(index int, key string) bool {
	return s.last != nil && s.last[s.hash(key)] > index
}
