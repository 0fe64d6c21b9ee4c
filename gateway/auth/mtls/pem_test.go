package mtls

import (
	"encoding/pem"
	"testing"
)

func TestIsTruncated(t *testing.T) {
	block := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: make([]byte, 100)}))
	for end := len("-----BEGIN"); end < len(block)-len("\n"); end++ {
		if text := block + block[:end]; !IsTruncatedPEM([]byte(text)) {
			t.Errorf("%q passes for whole", text)
		}
	}
	if text := "# first\n" + block + block + "# ----- the end\n"; IsTruncatedPEM([]byte(text)) {
		t.Errorf("%q passes for truncated", text)
	}
}
