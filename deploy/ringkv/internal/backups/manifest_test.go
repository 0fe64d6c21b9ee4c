package backups

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"io"
	"reflect"
	"strings"
	"testing"
)

func TestTheManifestComesBackAndStaysOutOfTheText(t *testing.T) {
	in := newMemory()
	want := Manifest{Cluster: "c", Time: noon, InConsul: "web/", Keys: 1,
		Folders: json.RawMessage(`"` + strings.Repeat("x", 2*maxSubfield) + `"`)}
	const line = `{"key":"a","value":"1"}` + "\n"
	draft, err := NewDraft(nil)
	if err != nil {
		t.Fatal(err)
	}
	defer draft.Close()
	if err := draft.Add([]byte(line)); err != nil {
		t.Fatal(err)
	}
	name, err := draft.Publish(t.Context(), in, want)
	if err != nil {
		t.Fatal(err)
	}
	if got, err := Check(t.Context(), Source{Place: in, Name: name}, nil); err != nil || !reflect.DeepEqual(got.About, want) {
		t.Errorf("the manifest is %.100v (%v)", got.About, err)
	}
	plain, err := gzip.NewReader(bytes.NewReader(in.files[name]))
	if err != nil {
		t.Fatal(err)
	}
	if text, err := io.ReadAll(plain); err != nil || string(text) != line {
		t.Errorf("gzip reads %.100q (%v), want only the key", text, err)
	}
}
