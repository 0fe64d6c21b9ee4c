package record

import "testing"

func TestSameValue(t *testing.T) {
	held := Record{Key: "a", Version: Version{HLC: 1}, Value: []byte("v"), Type: "text/plain", Flags: 1, Expires: 100}
	for name, tt := range map[string]struct {
		change             func(*Record)
		same, sameInConsul bool
	}{
		"key, version and lock": {func(r *Record) { r.Key, r.Version, r.Lock = "b", Version{}, &Lock{Index: 1} }, true, true},
		"type":                  {func(r *Record) { r.Type = "" }, false, true},
		"expiry":                {func(r *Record) { r.Expires = 0 }, false, true},
		"flags":                 {func(r *Record) { r.Flags = 2 }, false, false},
		"bytes":                 {func(r *Record) { r.Value = []byte("w") }, false, false},
	} {
		other := held
		tt.change(&other)
		if same, inConsul := held.SameValue(other), held.SameConsulValue(other); same != tt.same || inConsul != tt.sameInConsul {
			t.Errorf("another %s: SameValue = %t and SameConsulValue = %t, want %t and %t",
				name, same, inConsul, tt.same, tt.sameInConsul)
		}
	}
}
