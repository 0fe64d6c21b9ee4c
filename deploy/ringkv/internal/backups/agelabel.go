package backups

import (
	"bufio"
	"bytes"
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math"
	"strings"

	"filippo.io/age"
)

// This file keeps a label in the header of an encrypted backup. There the label ends in a checksum of the file, so that
// retention finds damage without a private key:
//
//	age-encryption.org/v1
//	-> ringkv-backup FIRST KEYS SIZE CLUSTER SALT CHECKSUM
//	…
//	--- MAC
//	PAYLOAD
//
// The checksum can't cover the MAC, which depends on it. So the salt is chosen to give the MAC a parity of 0, which no
// change of one character keeps. The format is https://age-encryption.org/v1.

const (
	ageLabelOffset = len(ageMagic + "v1\n-> ")
	macPrefix      = "---"
)

var (
	saltOffset     = ageLabelOffset + len(label{}.String()+" ")
	checksumOffset = saltOffset + len(formatSalt(0)+" ")
	macLength      = base64.RawStdEncoding.EncodedLen(sha256.Size)
	macLineLength  = len(macPrefix+" \n") + macLength
	castagnoli     = crc32.MakeTable(crc32.Castagnoli)
)

func formatSalt(salt uint16) string { return fmt.Sprintf("%04x", salt) }

func formatChecksum(sum uint32) string { return fmt.Sprintf("%08x", sum) }

// A labelStanza is a recipient that reserves the room for a label in the header of age. It can decrypt nothing.
type labelStanza struct {
	postQuantum bool   // age wants all recipients to agree on that
	fileKey     []byte // set when the encryption begins
	changes     []byte // the label of a change file, which is known from the start; nil for a backup
}

// Wrap implements age.Recipient.
func (s *labelStanza) Wrap(fileKey []byte) ([]*age.Stanza, error) {
	if s.changes != nil {
		return []*age.Stanza{{Type: changesLabelName, Body: s.changes}}, nil
	}
	s.fileKey = bytes.Clone(fileKey)
	args := append(strings.Fields(label{}.String())[1:], formatSalt(0), formatChecksum(0))
	return []*age.Stanza{{Type: labelName, Args: args}}, nil
}

// WrapWithLabels implements age.RecipientWithLabels.
func (s *labelStanza) WrapWithLabels(fileKey []byte) (stanzas []*age.Stanza, properties []string, err error) {
	if stanzas, err = s.Wrap(fileKey); s.postQuantum {
		properties = []string{"postquantum"}
	}
	return stanzas, properties, err
}

// header returns the header of a complete file with the label filled in. It has the same length as before. age can't
// change a header, so this computes the MAC again.
func (s *labelStanza) header(file io.Reader, l label) (ageHeader, error) {
	header, payloadSum, err := readAgeFile(file)
	if err != nil {
		return nil, err
	}
	key, err := hkdf.Key(sha256.New, s.fileKey, nil, "header", sha256.Size)
	if err != nil {
		return nil, err
	}
	copy(header[ageLabelOffset:], l.String())
	for salt := range uint16(math.MaxUint16) { // about one in 128 will do
		copy(header[saltOffset:], formatSalt(salt))
		copy(header[checksumOffset:], header.checksum(payloadSum))
		mac := hmac.New(sha256.New, key)
		mac.Write(header[:len(header)-macLineLength+len(macPrefix)])
		if base64.RawStdEncoding.Encode(header.mac(), mac.Sum(nil)); parity(header.mac()) == 0 {
			return header, nil
		}
	}
	return nil, errors.New("no salt suits the label")
}

// An ageHeader has a label, and ends with the line of its MAC.
type ageHeader []byte

func (h ageHeader) mac() []byte { return h[len(h)-macLength-1 : len(h)-1] }

// checksum continues that of the payload with the header, but for the checksum itself and the MAC.
func (h ageHeader) checksum(payloadSum uint32) string {
	sum := crc32.Update(payloadSum, castagnoli, h[:checksumOffset])
	return formatChecksum(crc32.Update(sum, castagnoli, h[checksumOffset+len(formatChecksum(0)):len(h)-macLength-1]))
}

func parity(text []byte) (xor byte) {
	for _, b := range text {
		xor ^= b
	}
	return xor
}

// readAgeFile returns the header of a file, and the checksum of the rest.
func readAgeFile(file io.Reader) (header ageHeader, payloadSum uint32, _ error) {
	const maxHeader = 4 << 20 // each post-quantum recipient takes 1.6 KB
	in := bufio.NewReaderSize(file, bufferSize)
	for len(header) < maxHeader {
		line, err := in.ReadSlice('\n')
		if err != nil {
			return nil, 0, err
		}
		isLast := len(header) > checksumOffset+len(formatChecksum(0)) && len(line) == macLineLength &&
			bytes.HasPrefix(line, []byte(macPrefix+" "))
		if header = append(header, line...); isLast {
			sum := crc32.New(castagnoli)
			_, err := io.Copy(sum, in)
			return header, sum.Sum32(), err
		}
	}
	return nil, 0, bufio.ErrTooLong
}

// matchesChecksum reports whether an encrypted file with a label is as it was written. It is false after an error of the
// reader, too.
func matchesChecksum(file io.Reader) bool {
	header, payloadSum, err := readAgeFile(file)
	return err == nil && parity(header.mac()) == 0 &&
		bytes.HasPrefix(header[checksumOffset:], []byte(header.checksum(payloadSum)))
}
