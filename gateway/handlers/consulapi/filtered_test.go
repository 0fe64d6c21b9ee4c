package consulapi

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/iotest"
)

func TestTransactionsOfAnySizeAreMaskedWithoutAToken(t *testing.T) {
	read := func(token string, body io.Reader) ([]byte, error) {
		resp := &http.Response{Body: io.NopCloser(body)}
		MaskFilteredTxn(httptest.NewRequest("PUT", "/v1/txn?token="+token, nil), resp)
		return io.ReadAll(resp.Body)
	}
	for size := 0; size < 4*txnTail; size += 19 {
		start := `{"Results":"` + strings.Repeat("v", size) + `","ResultsFilteredByACLs":` + strings.Repeat(" ", size%2)
		for token, want := range map[string]string{"": "false}", "app": "true}"} {
			got, err := read(token, strings.NewReader(start+"true}"))
			if err != nil || string(got) != start+want {
				t.Fatalf("with the token %q and %d bytes, the response is %s (%v), want %s at its end", token, size, got, err, want)
			}
		}
	}
	if _, err := read("", iotest.ErrReader(io.ErrUnexpectedEOF)); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("a response that breaks off ends with %v", err)
	}
}
