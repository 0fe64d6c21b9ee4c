package journal

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"

	"ringkv/hashring/protocol/record"
)

// This file encrypts entries with a key that is derived from the random ID of their move. ACLs treat the journal like any
// other folder, so a token that may read .ringkv/ could otherwise learn names that it may not read. The ID is in the
// ownership table, which a token may read only if it may read the moving folder.

// Prefix is the folder of all journals. It lies under record.WritersPrefix, which no client can have used.
const Prefix = record.WritersPrefix + "moves/"

// folderOf returns the folder of a move's journal. Its name doesn't reveal the move's ID.
func folderOf(moveID string) string {
	sum := sha256.Sum256([]byte("folder " + moveID))
	return Prefix + hex.EncodeToString(sum[:8]) + "/"
}

func cipherOf(moveID string) (cipher.AEAD, error) {
	key := sha256.Sum256([]byte("key " + moveID))
	block, err := aes.NewCipher(key[:])
	if err != nil {
		return nil, err
	}
	return cipher.NewGCMWithRandomNonce(block)
}

func (e *Entry) encode() ([]byte, error) {
	aead, err := cipherOf(e.moveID)
	if err != nil {
		return nil, err
	}
	plain, err := json.Marshal(e)
	if err != nil {
		return nil, err
	}
	return aead.Seal(nil, nil, plain, nil), nil
}

func decode(moveID string, rec *record.Record) (*Entry, error) {
	aead, err := cipherOf(moveID)
	if err != nil {
		return nil, err
	}
	e := &Entry{moveID: moveID, key: rec.Key}
	plain, err := aead.Open(nil, nil, rec.Value, nil)
	if err != nil || json.Unmarshal(plain, e) != nil {
		return nil, ErrUnreadable
	}
	return e, nil
}
