package changeset

import (
	"reflect"
	"testing"
)

func FuzzDecode(f *testing.F) {
	f.Add([]byte(`{"keys":[{"key":"b","value":""},{"key":"a","value_base64":"/wA=","version":null},` +
		`{"key":"c","version":"000cdd2617b9a1c3-84d0d36bb0bf24ec","delete":true}]}`))
	f.Add([]byte(`{"keys":[null,1]}`))
	f.Add([]byte(`{"keys":[]}`))
	f.Fuzz(func(t *testing.T, body []byte) {
		changes, err := Decode(body)
		if err != nil {
			return
		}
		if again, err := Decode(Encode(changes)); err != nil || !reflect.DeepEqual(again, changes) {
			t.Errorf("%+v becomes %+v (%v)", changes, again, err)
		}
	})
}
