package backup

import (
	"bytes"
	"io"
	"net/http"
	"sync"
	"time"

	"ringkv/gateway/httpapi"
)

// This file keeps a proxy from closing the connection of /export or /du. Those have nothing to send while they authorize
// all keys for a token, or pass many deleted keys. A client that sends keepAliveHeader gets an empty line each
// keepAliveInterval. That fixes the status at 200, so an error that a retry wouldn't cure becomes the last line:
//
//	(empty line)
//	{"success":false,"error":"forbidden","status":403,"detail":"this token can't read all of these keys, …"}

// keepAliveHeader is in the request, and in a response that may have those lines.
const keepAliveHeader = "Ringkv-Keep-Alive"

// keptAlive wraps a handler that calls startKeepAlive.
func keptAlive(serve httpapi.Handler) httpapi.Handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		if r.Header.Get(keepAliveHeader) != "true" {
			return serve(w, r)
		}
		w.Header().Set(keepAliveHeader, "true")
		lines := &keepAliveWriter{ResponseWriter: w, stopped: make(chan struct{})}
		err := func() error {
			defer lines.sending.Wait()
			defer close(lines.stopped)
			return serve(lines, r)
		}()
		if err == nil || !httpapi.Begun(w) {
			return err
		}
		// The router aborts the connection afterwards, which is all that a client needs in order to retry.
		if p := httpapi.ProblemOf(err); p.Outcome.Status < http.StatusInternalServerError {
			sendLine(w, `{"success":false`+httpapi.JSONMember("error", p.Outcome.Error())+
				httpapi.JSONMember("status", p.Outcome.Status)+httpapi.JSONMember("detail", p.Detail)+p.Members+"}")
		}
		return err
	}
}

func sendLine(w http.ResponseWriter, line string) {
	_, _ = io.WriteString(w, line+"\n") // if these fail, the client is gone
	_ = http.NewResponseController(w).Flush()
}

// A keepAliveWriter passes on only whole lines, so that an empty one can follow at any time.
type keepAliveWriter struct {
	http.ResponseWriter
	stopped chan struct{} // is closed when the handler has returned
	sending sync.WaitGroup

	mu      sync.Mutex // guards partial, and the writes
	partial []byte     // the beginning of the next line
}

// startKeepAlive starts the empty lines if the client has asked for them. Afterwards, the headers must not change.
func startKeepAlive(w http.ResponseWriter) {
	k, isWanted := w.(*keepAliveWriter)
	if !isWanted {
		return
	}
	k.sending.Go(func() {
		ticker := time.NewTicker(keepAliveInterval)
		defer ticker.Stop()
		for {
			select {
			case <-k.stopped:
				return
			case <-ticker.C:
				k.mu.Lock()
				sendLine(k.ResponseWriter, "")
				k.mu.Unlock()
			}
		}
	})
}

func (k *keepAliveWriter) Write(text []byte) (n int, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	whole := bytes.LastIndexByte(text, '\n') + 1
	if whole > 0 {
		_, err = k.ResponseWriter.Write(k.partial)
		k.partial = k.partial[:0]
	}
	if whole > 0 && err == nil {
		_, err = k.ResponseWriter.Write(text[:whole])
	}
	if err != nil {
		return 0, err
	}
	k.partial = append(k.partial, text[whole:]...)
	return len(text), nil
}
