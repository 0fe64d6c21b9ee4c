package syntax

import (
	"bytes"
	"path"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"ringkv/gateway/formats/valuetext"
)

// This file decides which format a value has to be in, and whether it is a template.

// A format is the Format of an Error.
type format string

const (
	formatJSON format = "JSON"
	formatYAML format = "YAML"
	formatText format = "text" // any other format, or none
)

// otherExtensions are those of well-known formats, parts of which can look like JSON or YAML. All other endings say
// nothing, since many keys have dots, as in db.production.
var otherExtensions = strings.Fields(`
	.properties .ini .cfg .cnf .conf .env .toml .hcl .tf .tfvars .nomad .hocon .xml .xsd .html .htm .svg .css .scss .less
	.jsonc .json5 .hjson .jsonl .ndjson .jsonnet .libsonnet .cue .csv .tsv .proto .pbtxt .textproto .graphql .rego .ldif
	.txt .text .md .markdown .mdx .rst .adoc .tex .po .log .eml .http .feature .mf .spec .patch .diff
	.pem .crt .cer .csr .key .pub .ppk .asc .gpg .age .enc .der .p12 .pfx .jks .gz .zip .bin
	.tpl .tmpl .ctmpl .gotmpl .tftpl .template .j2 .jinja .jinja2 .erb .epp .ejs .ftl .vm .mustache .hbs .liquid .in
	.sh .bash .zsh .ps1 .bat .cmd .mk .sql .lua .py .rb .pp .pl .php .js .mjs .ts .go .java .kt .groovy .gradle .cs .vcl`)

// otherNames are the files that have another format, and no extension.
var otherNames = strings.Fields("makefile gnumakefile justfile dockerfile jenkinsfile readme license notice changelog")

// extensionOf returns the extension of a key or a file, in lower case.
func extensionOf(name string) string { return strings.ToLower(path.Ext(name)) }

// formatOfName returns the format that a name stands for, or "" if the content has to tell.
func formatOfName(name string) format {
	switch extension := extensionOf(name); {
	case extension == ".json":
		return formatJSON
	case extension == ".yml", extension == ".yaml":
		return formatYAML
	case slices.Contains(otherExtensions, extension), slices.Contains(otherNames, strings.ToLower(path.Base(name))):
		return formatText
	}
	return ""
}

func formatOf(key string, was, is *content) format {
	if named := formatOfName(key); named != "" {
		return named
	}
	for _, c := range []*content{was, is} {
		switch {
		case c.encoding == valuetext.Binary:
		case c.beginsAsJSON():
			return formatJSON
		case c.beginsAsYAML():
			return formatYAML
		}
	}
	return formatText
}

// jsonStart matches the first member of an object, or the first string of a list. A bracket alone is no evidence: it may
// begin a section of an INI file, a block or a placeholder.
var jsonStart = regexp.MustCompile(`^[\s\[]*(\{\s*"[^"\n]*"\s*:|\[\s*"[^"\n]*"\s*,)`)

// beginsAsJSON reports whether a value is JSON, or is JSON up to an error.
func (c *content) beginsAsJSON() bool {
	if bytes.IndexAny(bytes.TrimSpace(c.text), "{[/") != 0 {
		return false
	}
	text, _ := blankComments(c.text)
	return jsonStart.Match(text) || c.parsesAsJSON()
}

// maxCuts is how often beginsAsYAML drops an error and what follows it. A cut may leave a bracket or a quote open.
const maxCuts = 3

// otherSyntax matches a line that may follow flat entries such as a: 1 in another format: an assignment in a properties
// file, or a sentence below a header.
var otherSyntax = regexp.MustCompile(`^([\w.\[\]-]+\s*=|\p{Lu}[^:\n]* [^:\n]+(\n|$))`)

// yamlStart matches a first key in lower case with an indented key below it. An error in that second line leaves too
// little before it to judge.
var yamlStart = regexp.MustCompile(`^(\s|#.*\n|---)*[a-z][\w.-]*:[ \t\r]*\n\s*[ \t][\w.-]+:[^/]`)

// beginsAsYAML reports whether the lines before a value's first error, if it has one, are configuration in YAML.
func (c *content) beginsAsYAML() bool {
	if !bytes.Contains(c.text, []byte(":")) { // most small values need no parser
		return false
	}
	if c.asYAML().firstError != nil && !c.asYAML().hasString && yamlStart.Match(c.text) {
		return true
	}
	text, report, endsAtOtherSyntax := c.text, c.asYAML(), false
	for cuts := 0; report.firstError != nil; cuts++ {
		if report.hasString || cuts == maxCuts { // prose may follow a header in YAML
			return false
		}
		end := startOfLine(text, report.firstError.Line)
		endsAtOtherSyntax = otherSyntax.Match(text[end:])
		text = text[:end]
		report = inspectYAML(text)
	}
	isOtherFormat := endsAtOtherSyntax && !report.isNested
	return report.isConfiguration && !isOtherFormat
}

// startOfLine returns the offset of a line, which counts from 1.
func startOfLine(text []byte, number int) (offset int) {
	for line := range bytes.Lines(text) {
		if number--; number <= 0 {
			break
		}
		offset += len(line)
	}
	return offset
}

// label matches what precedes a colon in prose and in the header of a message, such as Note or Reply-To. It also
// matches the beginning of a line in another format, such as greeting=Hello or root:x:0.
var label = regexp.MustCompile(`^\p{Lu}(\p{Ll}*|\p{Lu}*|.*-.*)$|[ =]|:.*:`)

// isConfiguration reports whether a document is a mapping with a nested one, or else has two entries or a list, and some
// key that isn't a label.
func isConfiguration(root *yaml.Node) bool {
	if root.Kind != yaml.MappingNode {
		return false
	}
	hasStructure, hasSetting := len(root.Content) > 2, false
	for entry := range slices.Chunk(root.Content, 2) {
		key, value := entry[0], entry[1]
		hasStructure = hasStructure || isCollection(value)
		hasSetting = hasSetting || value.Kind == yaml.MappingNode || !label.MatchString(key.Value)
	}
	return hasStructure && hasSetting && !hasPlaceholder(root)
}

// commonPlaceholder matches the tags of Go's templates, Jinja and ERB, and Maven's @name@.
const commonPlaceholder = `\{\{|\{%|\{#|<%|(^|[\s\[])@[\w.-]+@`

var (
	// jsonPlaceholder adds the variables of shells and of deployment tools.
	jsonPlaceholder = regexp.MustCompile(commonPlaceholder + `|[$#%]\{|\$[(A-Z]`)
	// yamlPlaceholder takes ${name} only as a whole line, since it is valid as a value, and most of Spring's files have
	// one. A file that is encrypted as a whole isn't the final text either.
	yamlPlaceholder = regexp.MustCompile(commonPlaceholder + `|^\s*(%\{|\$\{.*\}\s*$)|^(\$ANSIBLE_VAULT;|-----BEGIN )`)

	// quotedString takes no apostrophe within a word for a quote.
	quotedString = regexp.MustCompile(`"[^"]*"|\B'[^']*'`)
)

// isTemplate reports whether text has a placeholder that can keep it from parsing. One that lies within a quoted string
// can't, so it doesn't hide the errors of such a file.
func isTemplate(text []byte, placeholder *regexp.Regexp) bool {
	for line := range bytes.Lines(text) {
		mayMatch := bytes.ContainsAny(line, "{<@$") || bytes.HasPrefix(line, []byte("-----"))
		if mayMatch && placeholder.Match(quotedString.ReplaceAllFunc(line, emptyIfComplete)) {
			return true
		}
	}
	return false
}

// emptyIfComplete empties a quoted string, unless it ends within a placeholder, or may have a backslash in one.
func emptyIfComplete(quoted []byte) []byte {
	count := func(s string) int { return bytes.Count(quoted, []byte(s)) }
	if count("{") != count("}") || count("<%") != count("%>") || count(`\`) > 0 {
		return quoted
	}
	return []byte(`""`)
}
