package backups

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"

	"filippo.io/age"
)

// ageMagic is how an encrypted file begins.
const ageMagic = "age-encryption.org/"

// Recipients are the public keys for which a backup is encrypted. Without any, it is not encrypted.
type Recipients []age.Recipient

// Identities are private keys.
type Identities []age.Identity

// ParseRecipients parses public keys that are separated by commas. Its errors never repeat the text,
// which may be a private key by mistake.
func ParseRecipients(list string) (all Recipients, err error) {
	for i, text := range strings.Split(list, ",") {
		one, err := age.ParseRecipients(strings.NewReader(strings.TrimSpace(text)))
		if err != nil {
			return nil, fmt.Errorf("key %d is no public key of age: want age1…, as age-keygen -y "+
				"prints it", i+1)
		}
		all = append(all, one...)
	}
	for _, r := range all {
		if isPostQuantum(r) != isPostQuantum(all[0]) {
			return nil, errors.New("age can't mix post-quantum keys (age1pq1…) with others: name one kind")
		}
	}
	return all, nil
}

func isPostQuantum(r age.Recipient) bool {
	_, is := r.(*age.HybridRecipient)
	return is
}

// HasPrivateKey reports whether a private key stands anywhere in a text, such as the content of its file.
func HasPrivateKey(text string) bool { return privateKey.MatchString(text) }

var privateKey = regexp.MustCompile(`(?i)AGE-SECRET-KEY-(PQ-)?1`)

// ReadIdentities reads a file of private keys.
func ReadIdentities(path string) (Identities, error) {
	if HasPrivateKey(path) {
		return nil, errors.New("name the file that has the private key, and not the key itself")
	}
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = file.Close() }() // it was only read
	keys, err := age.ParseIdentities(file)
	if err != nil {
		return nil, fmt.Errorf("%s is no file of private keys, as age-keygen writes it: %w", path, err)
	}
	return keys, nil
}

// encrypt encrypts for the recipients and for one more key, which it returns. With that key, a backup
// can be read back on a machine that stores no private key.
func (to Recipients) encrypt(out io.Writer) (io.WriteCloser, Identities, error) {
	var private age.Identity
	var public age.Recipient
	if isPostQuantum(to[0]) {
		key, err := age.GenerateHybridIdentity()
		if err != nil {
			return nil, nil, err
		}
		private, public = key, key.Recipient()
	} else {
		key, err := age.GenerateX25519Identity()
		if err != nil {
			return nil, nil, err
		}
		private, public = key, key.Recipient()
	}
	encrypted, err := age.Encrypt(out, append(Recipients{public}, to...)...)
	return encrypted, Identities{private}, err
}

var (
	errNoIdentity    = errors.New("is encrypted: name the file with its private key in -identity")
	errWrongIdentity = errors.New("is not encrypted for the key in -identity, or its header is damaged: " +
		"name the private key of one of its -encrypt-to keys")
)

// decrypt returns the content of a file, which need not be encrypted.
func (keys Identities) decrypt(file io.Reader) (io.Reader, error) {
	in := bufio.NewReaderSize(file, bufferSize)
	if start, _ := in.Peek(len(ageMagic)); string(start) != ageMagic { // the next read fails again
		return in, nil
	} else if len(keys) == 0 {
		return nil, errNoIdentity
	}
	plain, err := age.Decrypt(in, keys...)
	if _, wrong := errors.AsType[*age.NoIdentityMatchError](err); wrong {
		return nil, errWrongIdentity
	}
	return plain, err
}
