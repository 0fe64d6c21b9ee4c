package httpapi

import (
	"net/http"
	"net/url"
	"testing"
)

// Reads of /kv/ find a parameter without net/url, and must come to the same result.
func FuzzRequestFlag(f *testing.F) {
	for _, seed := range []string{"", "raw", "%72aw=%30", "raw=no&raw", "rawer=x&&raw=", "raw=%zz", "raw=1=1"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		var got, want bool
		err := parseRequestFlag(&http.Request{URL: &url.URL{RawQuery: text}}, "raw", &got)
		if query, malformed := url.ParseQuery(text); malformed == nil {
			if wantErr := ParseFlag(query, "raw", &want); got != want || (err == nil) != (wantErr == nil) {
				t.Errorf("?%s: got %t, %v; want %t, %v", text, got, err, want, wantErr)
			}
		}
	})
}
