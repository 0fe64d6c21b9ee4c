package backups

//lint:file-ignore SA1019 age deprecates X25519 keys, but most users have such keys, and their backups must go on.

import (
	"bufio"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"filippo.io/age"
	"filippo.io/age/armor"

	"ringkv/deploy/ringkv/internal/input"
	"ringkv/gateway/formats/keyfile"
)

// ageMagic is how an encrypted file begins.
const ageMagic = "age-encryption.org/"

// Recipients are the public keys for which a backup is encrypted. Without any, it is not encrypted.
type Recipients []age.Recipient

// Identities are private keys.
type Identities []age.Identity

// words returns the words of a line of keys, without its comment and quotes.
func words(line string) []string {
	line, _, _ = strings.Cut(line, "#")
	return strings.FieldsFunc(line, func(r rune) bool { return unicode.IsSpace(r) || r == '"' || r == '\'' })
}

// otherKind matches the keys that age's command takes, and this program doesn't. A plugin's public key has a
// second 1, which is no digit of Bech32.
var otherKind = regexp.MustCompile(`^(ssh-|sk-|ecdsa-|age1\w+1|AGE-PLUGIN-)|PRIVATE KEY-----`)

const otherKindAdvice = "is a key of SSH or of a plugin of age, such as a YubiKey's, and this kind is not " +
	"supported: use a key of age-keygen"

// ParseRecipients parses public keys that are separated by commas, or that stand in lines as in a recipients file
// of age. Its errors never repeat the text, which may be a private key by mistake.
func ParseRecipients(list string) (all Recipients, err error) {
	for part := range strings.SplitSeq(list, ",") {
		var keys []string
		for line := range strings.Lines(input.Lines(part)) {
			keys = append(keys, words(strings.TrimPrefix(line, "Public key:"))...) // as age-keygen announces it
		}
		if len(keys) == 0 { // a variable isn't set
			keys = []string{""}
		}
		for _, key := range keys {
			one, err := age.ParseRecipients(strings.NewReader(key))
			if err != nil {
				return nil, fmt.Errorf("key %d %s", len(all)+1, whyNoRecipient(key))
			}
			all = append(all, one...)
		}
	}
	if slices.ContainsFunc(all, func(r age.Recipient) bool { return isPostQuantum(r) != isPostQuantum(all[0]) }) {
		return nil, errors.New("age can't mix post-quantum keys (age1pq1…) with others: name one kind")
	}
	return all, nil
}

func whyNoRecipient(text string) string {
	if otherKind.MatchString(text) && !strings.HasPrefix(text, "age1pq1") && !isMistyped(text) {
		return otherKindAdvice
	} else if _, err := os.Stat(text); err == nil {
		return `is the name of a file. Pass its public keys: "$(cat FILE)", or "$(age-keygen -y FILE)"`
	}
	return "is no public key of age: want age1…, as age-keygen -y prints it"
}

// isMistyped reports whether a text has the length of a plain public key, so that a 1 in it is a misread l.
func isMistyped(text string) bool { return strings.HasPrefix(text, "age1") && len(text) == 62 }

func isPostQuantum(r age.Recipient) bool {
	_, is := r.(*age.HybridRecipient)
	return is
}

// RejectPrivateKeys returns an error if an argument of a command has a private key, since most errors repeat their argument.
func RejectPrivateKeys(args []string) error {
	if slices.ContainsFunc(args, HasPrivateKey) {
		return errors.New("an argument has a private key. -identity takes the name of its file, and " +
			"-encrypt-to the public key, as age-keygen -y prints it")
	}
	return nil
}

// HasPrivateKey reports whether a private key stands anywhere in a text, such as the content of its file. That may be
// in base64, as in a Secret of Kubernetes.
func HasPrivateKey(text string) bool {
	for word := range strings.FieldsFuncSeq(text, func(r rune) bool { return strings.ContainsRune(`="' `, r) }) {
		if decoded, _ := base64.RawStdEncoding.DecodeString(word); privateKey.Match(decoded) { // a part will do
			return true
		}
	}
	return privateKey.MatchString(text)
}

var privateKey = regexp.MustCompile(`(?i)AGE-SECRET-KEY-(PQ-)?1|AGE-PLUGIN-[A-Z0-9-]+-1|PRIVATE KEY-----|^1[A-Z0-9]{58}$`)

// ReadIdentities reads files of private keys. An empty path stands for no file. Its errors never repeat what
// a file holds.
func ReadIdentities(paths ...string) (all Identities, err error) {
	for _, path := range paths {
		if path == "" {
			continue
		} else if HasPrivateKey(path) {
			return nil, errors.New("name the file that has the private key, and not the key itself")
		} else if path == "-" {
			path = "/dev/stdin"
		}
		text, err := input.ReadText(path)
		if errors.Is(err, keyfile.ErrEncrypted) {
			return nil, fmt.Errorf("%s is encrypted itself. If it is a key with a passphrase, write "+
				"-identity <(age -d FILE)", path)
		} else if _, named := errors.AsType[*fs.PathError](err); named {
			return nil, err
		}
		var keys Identities
		if err == nil {
			keys, err = parseIdentities(text)
		}
		if err != nil {
			return nil, fmt.Errorf("%s is no file of private keys, as age-keygen writes it: %w", path, err)
		}
		all = append(all, keys...)
	}
	return all, nil
}

// parseIdentities returns the private keys in a text, whatever else it has.
func parseIdentities(text string) (all Identities, _ error) {
	const prefix = "AGE-SECRET-KEY-"
	whyNone := errors.New("it has no line " + prefix + "1…")
	for i, line := range strings.Split(text, "\n") {
		// Two keys share a line if cat has joined files without a last newline.
		for _, word := range words(strings.ReplaceAll(line, prefix, " "+prefix)) {
			switch {
			case strings.HasPrefix(strings.ToUpper(word), prefix):
				one, err := age.ParseIdentities(strings.NewReader(strings.ToUpper(word)))
				if err != nil {
					return nil, fmt.Errorf("the key in line %d is cut off or mistyped", i+1)
				}
				all = append(all, one...)
			case strings.HasPrefix(word, "age1"):
				whyNone = errors.New("it has only a public key, and a restore needs the private one")
			case otherKind.MatchString(line):
				whyNone = errors.New("it " + otherKindAdvice)
			}
		}
	}
	if len(all) == 0 && HasPrivateKey(text) && !otherKind.MatchString(text) && !strings.Contains(text, "AGE-PLUGIN-") {
		return nil, errors.New("its key is in base64, or behind a #, as if the lines were joined: put " + prefix +
			"1… into a line of its own")
	} else if len(all) == 0 {
		return nil, whyNone
	}
	return all, nil
}

// encrypt encrypts for the recipients and for one more key, which it returns. With that key, a backup
// can be read back on a machine that stores no private key.
func (to Recipients) encrypt(out io.Writer, first *labelStanza) (io.WriteCloser, Identities, error) {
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
	first.postQuantum = isPostQuantum(public)
	encrypted, err := age.Encrypt(out, append(Recipients{first, public}, to...)...)
	return encrypted, Identities{private}, err
}

var (
	errNoIdentity    = errors.New("is encrypted: name the file with its private key in -identity")
	errWrongIdentity = errors.New("is not encrypted for the key in -identity, or its header is corrupt: " +
		"name the private key of one of its -encrypt-to keys")
)

// decrypt returns the content of a file, which need not be encrypted.
func (keys Identities) decrypt(file io.Reader) (*bufio.Reader, error) {
	in := bufio.NewReaderSize(file, bufferSize)
	if start, _ := in.Peek(len(armor.Header)); string(start) == armor.Header {
		in = bufio.NewReaderSize(armor.NewReader(in), bufferSize)
	}
	if start, _ := in.Peek(len(ageMagic)); string(start) != ageMagic { // the next read fails again
		return in, nil
	} else if len(keys) == 0 {
		return nil, errNoIdentity
	}
	plain, err := age.Decrypt(in, keys...)
	if _, wrong := errors.AsType[*age.NoIdentityMatchError](err); wrong {
		return nil, errWrongIdentity
	}
	return bufio.NewReader(plain), err
}
