package syntax

import (
	"bytes"
	"errors"
	"io"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"
)

const (
	// maxIndicators bounds the parser's memory: each character that can begin an entry or a comment costs up to two nodes
	// of 160 bytes. Configuration of MaxBytes has far fewer. Text beyond the limit isn't checked.
	maxIndicators = 200_000
	// maxDirectiveBytes bounds the %TAG lines of a text that is checked. The library compares each with all others, and
	// copies its prefix into every node that uses it.
	maxDirectiveBytes = 200
	// maxSearchBytes bounds how much text is parsed again to find the line of an error.
	maxSearchBytes = 6 * MaxBytes
)

var errTooDense = errors.New("too many entries")

// A yamlReport is what one parse finds out about a text. Except for firstError, it covers only the documents that parse.
type yamlReport struct {
	firstError      *Error
	hasCollection   bool // a document is a mapping or a sequence
	isConfiguration bool // a document has more structure than prose: see isConfiguration
	isNested        bool // an entry of a document is a mapping or a sequence
	hasPlaceholder  bool
	hasString       bool // a document is one string
}

// hasParsed reports whether the text has settings, and is neither broken nor a template that parses by accident.
func (r yamlReport) hasParsed() bool {
	return r.firstError == nil && r.hasCollection && !r.hasPlaceholder
}

func inspectYAML(text []byte) (r yamlReport) {
	if isJSON(text) { // JSON is YAML, although the library refuses some of its escapes
		return yamlReport{firstError: findRepeatedMember(text), hasCollection: true}
	}
	text = normalize(text)
	read, err := parseYAML(text, func(root *yaml.Node) {
		r.hasCollection = r.hasCollection || isCollection(root)
		r.isConfiguration = r.isConfiguration || isConfiguration(root)
		r.isNested = r.isNested || slices.ContainsFunc(root.Content, isCollection)
		r.hasPlaceholder = r.hasPlaceholder || hasPlaceholder(root)
		r.hasString = r.hasString || isString(root)
		if r.firstError == nil {
			r.firstError = findAccident(root)
		}
	})
	if r.firstError == nil && err != nil && !errors.Is(err, errTooDense) {
		r.firstError = explain(text[:read], err)
	}
	return r
}

func isCollection(n *yaml.Node) bool {
	return n.Kind == yaml.MappingNode || n.Kind == yaml.SequenceNode
}

// hasPlaceholder finds a template's {{ name }}, which parses by accident, as a mapping whose key is a mapping.
func hasPlaceholder(n *yaml.Node) bool {
	hasOneEntry := n.Kind == yaml.MappingNode && len(n.Content) == 2
	if hasOneEntry && n.Content[0].Kind == yaml.MappingNode {
		return true
	}
	return slices.ContainsFunc(n.Content, hasPlaceholder)
}

// isString reports whether a node is a string, other than a block with | or >, which nobody writes by accident.
func isString(n *yaml.Node) bool {
	return n.Kind == yaml.ScalarNode && n.Tag == "!!str" && n.Value != "" && n.Style&(yaml.LiteralStyle|yaml.FoldedStyle) == 0
}

// findAccident returns the first mistake in a document that parses.
func findAccident(root *yaml.Node) *Error {
	if isString(root) {
		return &Error{Line: root.Line - addedLines, Reason: "the document is one string, and has no settings " +
			"(put a space after each key's colon; if this is a file's name, store the file's content)"}
	}
	return findBadEntry(root)
}

// tagsWithoutValue are the local tags that need no value, in CloudFormation and Docker Compose.
var tagsWithoutValue = []string{"!GetAZs", "!reset"}

// isBareTag reports whether a node is a local tag without a value, which is how YAML reads password: !s3cret.
func isBareTag(n *yaml.Node) bool {
	isEmpty := n.Kind == yaml.ScalarNode && n.Value == "" && n.Style == yaml.TaggedStyle
	isLocal := strings.HasPrefix(n.Tag, "!") && !strings.HasPrefix(n.Tag, "!!")
	return isEmpty && isLocal && !slices.Contains(tagsWithoutValue, n.Tag)
}

// findBadEntry returns the first bare tag, or key that a mapping has twice. It follows no alias.
func findBadEntry(n *yaml.Node) *Error {
	if isBareTag(n) { // the tag isn't quoted, since it may be a password
		return &Error{Line: n.Line - addedLines, Reason: "a tag has no value (quote a value that begins with !)"}
	}
	type key struct{ tag, value string }
	lines := map[key]int{}
	for i, child := range n.Content {
		isKey := n.Kind == yaml.MappingNode && i%2 == 0
		if isKey && child.Kind == yaml.ScalarNode && child.Tag != "!!merge" {
			name, line := key{child.Tag, child.Value}, child.Line-addedLines
			if first, isRepeated := lines[name]; isRepeated {
				return repeatedKey(child.Value, line, first)
			}
			lines[name] = line
		}
		if found := findBadEntry(child); found != nil {
			return found
		}
	}
	return nil
}

// addedLines is how many lines normalize puts before a text. The library takes a position in line 1 for no position.
const addedLines = 1

// normalizer makes the library count lines as an editor does, and take what YAML 1.2 has added.
var normalizer = strings.NewReplacer("\r\n", "\n", "\r", "\n", "\u0085", "\ue000", "\u2028", "\ue001",
	"\u2029", "\ue002", "%YAML 1.2", "%YAML 1.1", `\\`, `\\`, `\/`, `\x2f`)

func normalize(text []byte) []byte { return []byte("\n" + normalizer.Replace(string(text))) }

// parseYAML calls visit with each document, and returns how many bytes the parser has read. It expands no alias.
func parseYAML(text []byte, visit func(root *yaml.Node)) (read int, err error) {
	if directiveBytes(text) > maxDirectiveBytes {
		return 0, errTooDense
	}
	input := &lineReader{text: text}
	decoder := yaml.NewDecoder(input)
	for {
		var document yaml.Node
		switch err := decoder.Decode(&document); {
		case input.indicators > maxIndicators:
			return input.offset, errTooDense
		case errors.Is(err, io.EOF):
			return input.offset, nil
		case err != nil:
			return input.offset, err
		}
		visit(document.Content[0])
	}
}

func directiveBytes(text []byte) (n int) {
	for line := range bytes.Lines(text) {
		if bytes.HasPrefix(line, []byte("%TAG")) {
			n += len(line)
		}
	}
	return n
}

// A lineReader returns at most one line at a time, so that its offset shows how far the parser has come.
type lineReader struct {
	text       []byte
	offset     int
	indicators int
}

func (r *lineReader) Read(p []byte) (int, error) {
	if r.indicators > maxIndicators {
		return 0, errTooDense
	} else if r.offset == len(r.text) {
		return 0, io.EOF
	}
	n := copy(p, r.text[r.offset:])
	if end := bytes.IndexByte(p[:n], '\n'); end >= 0 {
		n = end + 1
	}
	for _, c := range p[:n] {
		if strings.IndexByte(":-?,[{#", c) >= 0 {
			r.indicators++
		}
	}
	r.offset += n
	return n, nil
}

var libraryError = regexp.MustCompile(`(?s)^(?:yaml: )?(?:line (\d+): )?(.*)`)

// advice has the usual cause of those of the library's messages that name none.
var advice = map[string]string{
	"mapping values are not allowed in this context": "check the indentation here and in the line above, " +
		"and quote a value that has a colon",
	"did not find expected key":                   "check the indentation and the quotes",
	"did not find expected '-' indicator":         "check the indentation",
	"did not find expected <document start>":      "check the indentation",
	"found character that cannot start any token": "indent with spaces, and quote a value that begins with @, % or `",
}

// explain turns the library's error into ours. text is what the parser had read when it failed.
func explain(text []byte, err error) *Error {
	parts := libraryError.FindStringSubmatch(err.Error())
	reason := parts[2]
	switch {
	case reason == "found unexpected end of stream":
		line, _ := strconv.Atoi(parts[1]) // only digits match
		return &Error{Line: line - addedLines, Reason: "a quote is never closed"}
	case strings.HasPrefix(reason, "unknown anchor"): // the name may be a password that begins with a star
		reason = "an alias has no anchor (quote a value that begins with *)"
	case strings.Contains(reason, "UTF-8"):
		reason += " (save the file as UTF-8)"
	case advice[reason] != "":
		reason += " (" + advice[reason] + ")"
	}
	return &Error{Line: findLine(text, err) - addedLines, Reason: reason}
}

// findLine returns how many lines of text it takes to get the error. The library's own number is that of the enclosing
// block, which can begin hundreds of lines earlier. The parser reads only a little ahead, so the search goes back from
// the end in growing steps.
func findLine(text []byte, want error) int {
	ends := []int{0}
	for line := range bytes.Lines(text) {
		ends = append(ends, ends[len(ends)-1]+len(line))
	}
	low, high := 1+addedLines, len(ends)-1
	for step, parsed := 1, 0; low < high && parsed < maxSearchBytes; step *= 2 {
		line := max(high-step, (low+high)/2)
		read, err := parseYAML(text[:ends[line]], func(*yaml.Node) {})
		parsed += read
		if err != nil && err.Error() == want.Error() {
			high = line
		} else {
			low = line + 1
		}
	}
	return high
}
