//go:build !smallring

package placement

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"
)

func TestDocumentReadsWell(t *testing.T) {
	d := first(t, []Node{{ID: "a", Weight: 1, Zone: "z", Disk: "d1"}, {ID: "b", Weight: 2}}, 2)
	d.Why = "b joined"
	d = next(t, d, list("a"))
	data, err := d.Encode()
	if err != nil {
		t.Fatal(err)
	}
	want := `{"format":1,"generation":1,"slots":4096,"replicas":2,"why":"next",
"nodes":[
 {"id":"a","weight":1}],
"log":[
 {"generation":0,"replicas":2,"nodes":[` +
		`{"id":"a","weight":1,"zone":"z","disk":"d1"},{"id":"b","weight":2}]}]}
`
	if string(data) != want {
		t.Errorf("Encode() = %s, want %s", data, want)
	}
}

func TestParseRefuses(t *testing.T) {
	const (
		begin = `{"generation":0,"slots":4096,"replicas":3,`
		nodes = `"nodes":[{"id":"a","weight":1},{"id":"b","weight":1}]`
		log   = `{"generation":1,"slots":4096,"replicas":3,` + nodes + `,"log":[`
	)
	withNodes := func(list string) string { return begin + `"nodes":[` + list + `]}` }
	long := strings.Repeat(`{"generation":1,"replicas":3,"nodes":[{"id":"a","weight":1}]},`,
		maxLog+1)
	zone := `"zone":"` + strings.Repeat("z", 256) + `"`
	for name, tt := range map[string]struct{ doc, want string }{
		"nothing":             {``, "unexpected end"},
		"no object":           {`[]`, "cannot unmarshal"},
		"null":                {`null`, "no generation"},
		"trailing junk":       {begin + nodes + `} x`, "after top-level"},
		"no generation":       {`{"slots":4096,"replicas":3,` + nodes + `}`, "no generation"},
		"negative generation": {`{"generation":-1,` + nodes + `}`, "cannot unmarshal"},
		"inexact generation": {`{"generation":9007199254740992,"slots":4096,"replicas":3,` +
			nodes + `}`, "is above"},
		"other slots": {`{"generation":0,"slots":512,"replicas":3,` + nodes + `}`,
			"512 slots, not 4096"},
		"a later format": {`{"format":3,"generation":"x"}`, "start that version"},
		"no replicas":    {`{"generation":0,"slots":4096,` + nodes + `}`, "replicas is 0"},
		"too many replicas": {`{"generation":0,"slots":4096,"replicas":256,` + nodes + `}`,
			"replicas is 256"},

		"no nodes":      {withNodes(``), "lists no nodes"},
		"unsorted":      {withNodes(`{"id":"b","weight":1},{"id":"a","weight":1}`), "sorted by id"},
		"twice":         {withNodes(`{"id":"a","weight":1},{"id":"a","weight":1}`), "each once"},
		"no id":         {withNodes(`{"weight":1}`), "no id"},
		"control in id": {withNodes(`{"id":"a\u0000","weight":1}`), "printable"},
		"slash in id":   {withNodes(`{"id":"a/1","weight":1}`), "slash"},
		"long zone":     {withNodes(`{"id":"a","weight":1,` + zone + `}`), "longer than 255"},
		"weight 0":      {withNodes(`{"id":"a","weight":0}`), "weight of \"a\" is 0"},
		"weight 1.5":    {withNodes(`{"id":"a","weight":1.5}`), "cannot unmarshal"},

		"log of the future": {log + `{"generation":1,"replicas":3,` + nodes + `}]}`,
			"newest first"},
		"log oldest first": {`{"generation":3,"slots":4096,"replicas":3,` + nodes +
			`,"log":[{"generation":1,"replicas":3,` + nodes + `},{"generation":2,` + nodes + `}]}`,
			"newest first"},
		"bad node in log": {log + `{"generation":0,"replicas":3,"nodes":[{"id":"a"}]}]}`,
			"generation 0: weight"},
		"bad replicas in log": {log + `{"generation":0,"replicas":-1,` + nodes + `}]}`,
			"replicas of generation 0 is -1"},
		"long log": {log + long[:len(long)-1] + `]}`, "at most 128"},

		"empty lost":     {begin + `"lost":[""],` + nodes + `}`, "no identity"},
		"lost twice":     {begin + `"lost":["c","c"],` + nodes + `}`, "twice"},
		"lost and there": {begin + `"lost":["a"],` + nodes + `}`, "which is lost"},
		"left and there": {begin + `"left":["b"],` + nodes + `}`, "or has left"},
		"too large":      {strings.Repeat(" ", MaxBytes+1), "at most 524288"},
	} {
		d, err := Parse([]byte(tt.doc))
		known := errors.Is(err, ErrMalformed) || errors.Is(err, ErrFormat)
		if !known || !strings.Contains(fmt.Sprint(err), tt.want) {
			t.Errorf("%s: Parse = %v, %v, want an error with %q", name, d, err, tt.want)
		}
	}
}

func FuzzParse(f *testing.F) {
	for _, d := range []*Document{chain(f, 3, "a/1"), chain(f, 2, "a b", "a b c", "a/2 c")} {
		data, err := d.Encode()
		if err != nil {
			f.Fatal(err)
		}
		f.Add(data)
	}
	f.Add([]byte(`{"generation":7,"slots":4096,"replicas":1,"nodes":[{"id":"a","weight":9}],` +
		`"log":[{"generation":3,"replicas":1,"nodes":[{"id":"a","weight":1}]}]}`))
	f.Add([]byte(`{"generation":null,"slots":4096}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		if len(data) > MaxBytes/8 {
			t.Skip("what Encode escapes may not fit any more")
		}
		d, err := Parse(data)
		if err != nil {
			if !errors.Is(err, ErrMalformed) || d != nil {
				t.Fatalf("Parse(%q) = %v, %v, want nil and ErrMalformed", data, d, err)
			}
			return
		}
		out, err := d.Encode()
		if err != nil {
			t.Fatalf("Encode of what was parsed from %q: %v", data, err)
		}
		again, err := Parse(out)
		if err != nil {
			t.Fatalf("Parse(%s), as Encode wrote it: %v", out, err)
		}
		if got, err := again.Encode(); err != nil || !bytes.Equal(got, out) {
			t.Fatalf("round trip gave %s, %v, want %s", got, err, out)
		}
	})
}
