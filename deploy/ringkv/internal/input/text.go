package input

import (
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/dustin/go-humanize"

	"ringkv/gateway/formats/keyfile"
)

// maxText limits a file of keys or certificates.
const maxText = 16 << 20

// ReadText returns a small file of lines, such as one of keys or certificates, in UTF-8. See Lines.
func ReadText(path string) (string, error) {
	file, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer func() { _ = file.Close() }() // it was only read
	unpacked, err := keyfile.Unpack(file)
	if err != nil {
		return "", err
	}
	text, err := io.ReadAll(io.LimitReader(unpacked, maxText+1))
	if len(text) > maxText {
		return "", fmt.Errorf("it has more than %s", humanize.IBytes(maxText))
	}
	return Lines(string(text)), err
}

// Lines ends each line of a text with a plain newline. A byte order mark begins a new line: cat has joined two
// files there, and the first may lack its last newline.
func Lines(text string) string { return lineEnds.Replace(text) }

var lineEnds = strings.NewReplacer("\r\n\ufeff", "\n", "\n\ufeff", "\n", "\ufeff", "\n", "\r\n", "\n", "\r", "\n")
