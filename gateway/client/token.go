package client

import (
	"bytes"
	"fmt"
	"os"
	"regexp"
	"strings"
	"sync"
	"unicode"
)

// A tokenFile has an ACL token that may be rotated.
type tokenFile struct {
	path  string
	first string // the token that FromEnv has put into Client.Token

	mu   sync.Mutex // guards last
	last string
}

var hasToken = regexp.MustCompile(`[[:xdigit:]]{8}(-[[:xdigit:]]{4}){3}-[[:xdigit:]]{12}`).MatchString

// token returns the ACL token, and its file if that can be read again. As in Consul's CLI, the file takes precedence,
// unless it is empty.
func (env environment) token() (token string, file *tokenFile, err error) {
	token, path := env.get("CONSUL_HTTP_TOKEN"), env.get("CONSUL_HTTP_TOKEN_FILE")
	from, fileVariable := env.rename("CONSUL_HTTP_TOKEN"), env.rename("CONSUL_HTTP_TOKEN_FILE")
	if path != "" {
		switch text, err := os.ReadFile(path); {
		case err != nil && hasToken(path) && !strings.Contains(path, "/"): // err would repeat the token
			return "", nil, fmt.Errorf("%s has a token, and not the name of a file: set %s instead", fileVariable, from)
		case err != nil:
			return "", nil, fmt.Errorf("read the token that %s names: %w", fileVariable, err)
		case len(bytes.TrimSpace(text)) > 0:
			token, from = string(text), path
		}
	}
	if token = strings.TrimSpace(token); strings.ContainsFunc(token, unicode.IsControl) {
		return "", nil, fmt.Errorf("the token in %s has a line break, or another control character", from)
	}
	if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() { // a second read of a pipe could block
		file = &tokenFile{path: path, first: token, last: token}
	}
	return token, file, nil
}

func (c *Client) followsTokenFile() bool { return c.tokenFile != nil && c.tokenFile.first == c.Token }

// currentToken returns the token for a request. While its file is missing or empty, the last token stays in use.
func (c *Client) currentToken() string {
	if !c.followsTokenFile() {
		return c.Token
	}
	f := c.tokenFile
	f.mu.Lock()
	defer f.mu.Unlock()
	text, err := os.ReadFile(f.path)
	if token := strings.TrimSpace(string(text)); err == nil && token != "" {
		f.last = token
	}
	return f.last
}
