package httpapi

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
)

// Writes that pass net/http mix with those that don't. Each arrives before the next is made, and the connection serves
// another request afterwards.
func TestUnbufferedWritesMakeOneResponse(t *testing.T) {
	writes := []string{"first", "a", "", strings.Repeat("b", lengthFrom-1), strings.Repeat("c", 5*lengthFrom), "last"}
	read := make(chan struct{}, 2*len(writes))
	addr := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body := Unbuffered(w, r)
		for _, text := range writes {
			if n, err := io.WriteString(body, text); n != len(text) || err != nil {
				t.Errorf("a write of %d bytes = %d, %v", len(text), n, err)
			}
			select {
			case <-read:
			case <-r.Context().Done():
			}
		}
	}), 10, takeTLS(t))
	for _, c := range []net.Conn{dial(t, addr), dialTLS(t, addr, same)} {
		in := bufio.NewReader(c)
		for range 2 {
			if _, err := io.WriteString(c, "GET / HTTP/1.1\r\nHost: x\r\n\r\n"); err != nil {
				t.Fatal(err)
			}
			resp, err := http.ReadResponse(in, nil)
			if err != nil {
				t.Fatal(err)
			}
			for _, want := range writes {
				got := make([]byte, len(want))
				if _, err := io.ReadFull(resp.Body, got); err != nil || string(got) != want {
					t.Fatalf("read %.20q, %v, want %.20q", got, err, want)
				}
				read <- struct{}{}
			}
			if rest, err := io.ReadAll(resp.Body); len(rest) > 0 || err != nil {
				t.Fatalf("the response ends with %q, %v", rest, err)
			}
		}
	}
}
