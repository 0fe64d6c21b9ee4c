package keyrules

import (
	"fmt"
	"slices"
	"strings"

	"github.com/hashicorp/hcl"
	"github.com/hashicorp/hcl/hcl/ast"
)

// A ParseError is the only type of error that Parse returns.
type ParseError struct {
	Problem string // quotes nothing from the policy
	Detail  string // may quote the policy
}

func (e *ParseError) Error() string { return e.Problem + ": " + e.Detail }

const (
	badSyntax   = "a policy has a syntax that ringkv can't read"
	unknownKind = "a policy has a kind of rule that ringkv doesn't know, such as a namespace"
	badBlock    = `a rule on keys has other settings than one "policy", such as Sentinel's`
	// badSpelling is for "DENY", for example. Consul accepts that, but doesn't let it win over other rules.
	badSpelling = "a rule on keys has a policy other than read, list, write or deny in lower case"
)

// otherKinds are the kinds of rules that have no effect on keys. Most also exist with the suffix _prefix.
var otherKinds = []string{"acl", "agent", "event", "identity", "keyring", "mesh", "node", "operator", "peering", "query",
	"service", "session"}

var accessNames = map[string]Access{"read": Read, "list": List, "write": Write, "deny": Deny}

type keyRule struct {
	Name   string `hcl:",key"`
	Policy string
}

// Parse reads a policy in HCL or JSON, with the parser that Consul uses. It fails unless it understands all that could
// concern a key.
func Parse(text string) (p *Policy, err error) {
	defer func() {
		if cause := recover(); cause != nil { // the parser panics at some escape sequences
			p, err = nil, &ParseError{badSyntax, fmt.Sprint(cause)}
		}
	}()
	file, err := hcl.Parse(text)
	if err != nil {
		return nil, &ParseError{badSyntax, err.Error()}
	}
	if err := checkKinds(file.Node.(*ast.ObjectList)); err != nil {
		return nil, err
	}
	var decoded struct {
		Keys     []*keyRule `hcl:"key,expand"`
		Prefixes []*keyRule `hcl:"key_prefix,expand"`
	}
	if err := hcl.DecodeObject(&decoded, file); err != nil {
		return nil, &ParseError{badSyntax, err.Error()}
	}
	p = &Policy{}
	if p.keys, err = tableOf(decoded.Keys); err != nil {
		return nil, err
	}
	if p.prefixes, err = tableOf(decoded.Prefixes); err != nil {
		return nil, err
	}
	return p, nil
}

func tableOf(rules []*keyRule) (table, error) {
	accesses := map[string]Access{}
	for _, r := range rules {
		access, isKnown := accessNames[r.Policy]
		if !isKnown {
			return nil, &ParseError{badSpelling, fmt.Sprintf("%.40q", r.Policy)}
		}
		accesses[r.Name] = max(accesses[r.Name], access)
	}
	return newTable(accesses), nil
}

// checkKinds rejects what the decoder would skip without a word.
func checkKinds(policy *ast.ObjectList) error {
	for _, item := range policy.Items {
		name := nameOf(item)
		switch kind := strings.TrimSuffix(name, "_prefix"); {
		case kind == "key":
			if err := checkKeyBlock(item.Val, len(item.Keys)); err != nil {
				return err
			}
		case !slices.Contains(otherKinds, kind):
			return &ParseError{unknownKind, fmt.Sprintf("%.40q", name)}
		}
	}
	return nil
}

// checkKeyBlock checks the value that follows some words of a rule. The first word is the rule's kind. The second is its
// name, which may also stand within the value:
//
//	key "a" { policy = "read" }      key = { "a" = { policy = "read" } }
func checkKeyBlock(value ast.Node, words int) error {
	block, isBlock := value.(*ast.ObjectType)
	switch {
	case !isBlock:
		return &ParseError{badSyntax, lineOf(value)}
	case words == 1:
		for _, item := range block.List.Items {
			if err := checkKeyBlock(item.Val, words+len(item.Keys)); err != nil {
				return err
			}
		}
		return nil
	case words != 2 || len(block.List.Items) != 1:
		return &ParseError{badBlock, lineOf(value)}
	}
	if setting := block.List.Items[0]; len(setting.Keys) != 1 || nameOf(setting) != "policy" {
		return &ParseError{badBlock, lineOf(value)}
	}
	return nil
}

func lineOf(n ast.Node) string { return fmt.Sprint("line ", n.Pos().Line) }

// nameOf returns the first word of an item. The decoder ignores its case.
func nameOf(item *ast.ObjectItem) string {
	return strings.ToLower(item.Keys[0].Token.Value().(string))
}
