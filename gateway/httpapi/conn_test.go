package httpapi

import (
	"bufio"
	"bytes"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/clustertest"
)

// TestValuesAreNotTakenForErrors asks for values of which the part behind the first 4 KiB of the
// answer, a write of its own, reads as one of net/http's errors does.
func TestValuesAreNotTakenForErrors(t *testing.T) {
	store := clustertest.NewStore(t)
	c := dial(t, serve(t, newTestRouter(t, store, Limits{}), 8, nil))
	in := bufio.NewReader(c)
	const gathered = 4 << 10 // bytes that net/http gathers before it writes
	const likeAnError = "HTTP/1.1 400 Bad Request\r\n" +
		"Content-Type: text/plain; charset=utf-8\r\nConnection: close\r\n\r\n400 Bad Request"
	for at := gathered - 600; at < gathered; at++ { // the head takes less than that
		value := []byte(strings.Repeat("v", at) + likeAnError)
		store.Seed(record.Record{Key: "a", Value: value})
		// On a busy machine, all requests together take longer than the deadline that dial has set.
		if err := c.SetDeadline(time.Now().Add(testTimeout)); err != nil {
			t.Fatal(err)
		}
		if _, err := io.WriteString(c, "GET /kv/a?raw HTTP/1.1\r\nHost: x\r\n\r\n"); err != nil {
			t.Fatal(err)
		}
		resp, err := http.ReadResponse(in, nil)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := io.ReadAll(resp.Body); err != nil || !bytes.Equal(got, value) {
			t.Fatalf("%d bytes before the line: %v, and %d bytes came, want %d that end with %q",
				at, err, len(got), len(value), likeAnError)
		}
	}
	if _, err := io.WriteString(c, "GET /%zz HTTP/1.1\r\nHost: x\r\n\r\n"); err != nil {
		t.Fatal(err)
	}
	resp, err := http.ReadResponse(in, nil)
	if err != nil || resp.StatusCode != http.StatusBadRequest ||
		resp.Header.Get("Content-Type") != problemType[0] {
		t.Errorf("an error of net/http behind them is %v, %v, want a problem", resp, err)
	}
}
