package consulproxy

import "testing"

func TestKeysThatStayInConsul(t *testing.T) {
	keys := Keys{"locks/", "*/.lock"}
	for key, want := range map[string]bool{
		"locks/a": true, "locks/": true, "locks": false, "app/locks/a": false,
		"state/prod/.lock": true, "state/prod/.lockinfo": false, "": false,
	} {
		if got := keys.Has(key); got != want {
			t.Errorf("%q has %q = %v, want %v", keys, key, got, want)
		}
	}
}
