package changeset

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"unicode/utf8"

	"ringkv/gateway/formats/strictjson"
	"ringkv/hashring/protocol/record"
)

// Recurse is the parameter with which a request to /apply/ deletes its folder at one moment. The body is a FolderDeletion,
// and the response a FolderResult.
const Recurse = "recurse"

// A FolderDeletion says which values of a folder a client has seen, and wants to delete. All other keys stay.
type FolderDeletion struct {
	// UpTo is the newest version that is deleted, besides those in Versions.
	UpTo     record.Version   `json:"up_to,omitzero"`
	Versions []record.Version `json:"versions,omitempty"`
	// Keep has keys that stay whatever their version.
	Keep []string `json:"keep,omitempty"`
	// IncludeLocked also deletes keys that a session holds.
	IncludeLocked bool `json:"include_locked,omitzero"`
}

// A FolderResult is the body of a successful response to a request with Recurse.
type FolderResult struct {
	Success bool `json:"success"`
	// Version is that of all tombstones.
	Version record.Version `json:"version,omitzero"`
	// Kept has the keys that the deletion has left alone, sorted. Some of them may have no value.
	Kept []string `json:"kept,omitempty"`
	// Now is the time of the cluster's clock. Only a dry run has it.
	Now record.Version `json:"now,omitzero"`
}

// CanKeep reports whether one deletion can leave all of these keys alone.
func CanKeep(keys []string) bool {
	size := 0
	for _, key := range keys {
		size += len(key)
	}
	return len(keys) <= record.MaxSparedKeys && size <= record.MaxSparedBytes
}

// Encode returns the body of a request.
func (d FolderDeletion) Encode() []byte {
	body, _ := json.Marshal(d) // never fails for this type
	return body
}

// DecodeFolderDeletion is the inverse of FolderDeletion.Encode. It sorts Versions.
func DecodeFolderDeletion(body []byte) (d FolderDeletion, _ error) {
	if !utf8.Valid(body) { // or a key would be taken for another
		return d, errors.New("it isn't UTF-8")
	}
	object, err := decodeObject(body)
	if err != nil {
		return d, err
	}
	members := []string{"up_to", "versions", "keep", "include_locked", "keys"}
	err = object.Members(members, false, func(name string, v strictjson.Value) (err error) {
		if v.IsNull() {
			return nil
		}
		switch name {
		case "keys": // generated clients have one type for all bodies of the route
			_, err = decodeList(name, v, 0, decodeVersion)
		case "up_to":
			d.UpTo, err = decodeVersion(v)
		case "versions":
			d.Versions, err = decodeList(name, v, record.MaxSeenVersions, decodeVersion)
		case "keep":
			d.Keep, err = decodeList(name, v, record.MaxSparedKeys, func(v strictjson.Value) (key string, _ error) {
				err := v.String(&key)
				return key, err
			})
		default:
			d.IncludeLocked, err = decodeBool(name, v)
		}
		return err
	})
	slices.SortFunc(d.Versions, record.Version.Compare)
	return d, err
}

func decodeVersion(v strictjson.Value) (record.Version, error) {
	var text string
	if err := v.String(&text); err != nil {
		return record.Version{}, err
	}
	return record.ParseVersion(text)
}

func decodeList[T any](name string, v strictjson.Value, most int, decode func(strictjson.Value) (T, error)) (list []T, _ error) {
	if err := v.Want('['); err != nil {
		return nil, err
	}
	for item := range v.Items() {
		if len(list) == most {
			return nil, fmt.Errorf("%q has more than %d items", name, most)
		}
		decoded, err := decode(item)
		if err != nil {
			return nil, err
		}
		list = append(list, decoded)
	}
	return list, nil
}
