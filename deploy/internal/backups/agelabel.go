package backups

import (
	"bufio"
	"bytes"
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"hash/crc32"
	"io"
	"strings"

	"filippo.io/age"
)

// This file keeps a label in the header of an encrypted backup. There the label ends in a checksum of the file, so that
// retention finds damage without a private key:
//
//	age-encryption.org/v1
//	-> ringkv-backup FIRST KEYS SIZE CLUSTER CHECKSUM
//	…
//	--- MAC
//	PAYLOAD
//
// The checksum covers all but itself and the MAC, which depends on it. The format is https://age-encryption.org/v1.

const (
	ageLabelOffset = len(ageMagic + "v1\n-> ")
	macPrefix      = "---"
)

var (
	checksumOffset = ageLabelOffset + len(label{}.String()+" ")
	macLength      = base64.RawStdEncoding.EncodedLen(sha256.Size)
	macLineLength  = len(macPrefix+" \n") + macLength
)

func formatChecksum(sum uint32) string { return fmt.Sprintf("%08x", sum) }

// A labelStanza is a recipient that reserves the room for a label in the header of age. It can decrypt nothing.
type labelStanza struct {
	postQuantum bool   // age wants all recipients to agree on that
	fileKey     []byte // set when the encryption begins
}

// Wrap implements age.Recipient.
func (s *labelStanza) Wrap(fileKey []byte) ([]*age.Stanza, error) {
	s.fileKey = bytes.Clone(fileKey)
	return []*age.Stanza{{Type: labelName, Args: append(strings.Fields(label{}.String())[1:], formatChecksum(0))}}, nil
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
func (s *labelStanza) header(file io.Reader, l label) ([]byte, error) {
	header, payload, err := splitHeader(file)
	if err != nil {
		return nil, err
	}
	copy(header[ageLabelOffset:], l.String())
	sum, err := checksumOf(header, payload)
	if err != nil {
		return nil, err
	}
	copy(header[checksumOffset:], sum)
	key, err := hkdf.Key(sha256.New, s.fileKey, nil, "header", sha256.Size)
	if err != nil {
		return nil, err
	}
	mac, signed := hmac.New(sha256.New, key), header[:len(header)-macLineLength+len(macPrefix)]
	mac.Write(signed)
	base64.RawStdEncoding.Encode(header[len(signed)+len(" "):], mac.Sum(nil))
	return header, nil
}

// splitHeader reads the header of age, up to the end of the line with its MAC.
func splitHeader(file io.Reader) (header []byte, payload io.Reader, _ error) {
	// Each post-quantum recipient takes 1.6 KB.
	const maxHeader = 4 << 20
	in := bufio.NewReaderSize(file, bufferSize)
	for len(header) < maxHeader {
		line, err := in.ReadSlice('\n')
		if err != nil {
			return nil, nil, err
		}
		isLast := len(header) > labelEnd && len(line) == macLineLength && bytes.HasPrefix(line, []byte(macPrefix+" "))
		if header = append(header, line...); isLast {
			return header, in, nil
		}
	}
	return nil, nil, bufio.ErrTooLong
}

func checksumOf(header []byte, payload io.Reader) (string, error) {
	sum := crc32.New(crc32.MakeTable(crc32.Castagnoli))
	sum.Write(header[:checksumOffset])
	sum.Write(header[checksumOffset+len(formatChecksum(0)) : len(header)-macLength-len("\n")])
	_, err := io.Copy(sum, payload)
	return formatChecksum(sum.Sum32()), err
}

// matchesChecksum reports whether an encrypted file with a label is as it was written, but for its MAC. It is false
// after an error of the reader, too.
func matchesChecksum(file io.Reader) bool {
	header, payload, err := splitHeader(file)
	if err != nil {
		return false
	}
	sum, err := checksumOf(header, payload)
	return err == nil && bytes.HasPrefix(header[checksumOffset:], []byte(sum))
}
