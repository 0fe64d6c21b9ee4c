package integration

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// consulClient reads most of Consul's variables for the programs.
const consulClient = "github.com/hashicorp/consul/api"

// flagDefinition matches the methods of flag.FlagSet that define a flag.
var flagDefinition = regexp.MustCompile(
	`^((Bool|Duration|Float64|Int|Int64|String|Uint|Uint64)(Var)?|(Text)?Var|(Bool)?Func)$`)

// removedSettings are read only to end a program with their upgrade step, which the changelog has.
var removedSettings = []string{"consul-keys", "RINGKV_CONSUL_KEYS"}

// checkAgainstSource fails the test for each flag, command, environment variable and metric that the
// programs' source declares and the page lacks. Metrics are recognized by their help, since many
// names are put together at run time.
func (r *reference) checkAgainstSource() {
	page, found := r.String(), map[string][]string{}
	for program, dir := range programs {
		declared := func(kind, name string, onPage bool) {
			found[kind] = append(found[kind], name)
			if !onPage && !slices.Contains(removedSettings, name) {
				r.t.Errorf("the source of %s has the %s %q, and the reference doesn't: %s",
					program, kind, name, remedies[kind])
			}
		}
		own, client := parseProgram(r.t, dir)
		for _, name := range variablesRead(slices.Concat(own, client)) {
			forTests := strings.HasPrefix(name, "RINGKV_FAULT_") && strings.Contains(page, asCode(name))
			declared("variable", name, forTests || strings.Contains(page, "\n| "+asCode(name)+" |"))
		}
		for _, file := range own {
			flags, commands := flagsAndCommands(file)
			for _, name := range flags {
				// A program may link a shared package without using its flags.
				shared := !isProgramsOwn(file) && r.flags["-"+name]
				declared("flag", name, shared || r.flags[program+" -"+name])
			}
			for _, name := range commands {
				declared("command", name, strings.Contains(page, "\n### "+program+" "+name+"\n"))
			}
			for _, help := range metricHelps(file) {
				declared("metric", help, strings.Contains(page, "| "+asProse(help)+" |\n"))
			}
		}
	}
	for _, v := range variables { // the others may be read by Go's runtime and standard library
		if settingVariable.MatchString(v.name) && !slices.Contains(found["variable"], v.name) {
			r.t.Errorf("the reference has the variable %s, which no program reads", v.name)
		}
	}
	for kind := range remedies {
		if len(found[kind]) == 0 {
			r.t.Errorf("found no %s in the source: the scan no longer fits the code", kind)
		}
	}
}

var remedies = map[string]string{
	"flag":     "have -h print it",
	"command":  "list it in the program's -h",
	"variable": "add it to the table variables in reference_test.go",
	"metric":   "if it needs an event or a flag, provide that in scrapeAll",
}

// parseProgram parses the files that a program is built from: ours, and those of consulClient.
func parseProgram(t *testing.T, dir string) (own, client []*ast.File) {
	t.Helper()
	list := exec.Command("go", "list", "-deps", "-f",
		`{{range .GoFiles}}{{$.ImportPath}} {{$.Dir}}/{{.}}{{"\n"}}{{end}}`, "./"+dir)
	list.Dir = root
	out, err := list.Output()
	if err != nil {
		t.Fatalf("%v: %v", list, err)
	}
	for line := range strings.Lines(string(out)) {
		pkg, path, _ := strings.Cut(strings.TrimSpace(line), " ")
		into := &own
		if pkg == consulClient {
			into = &client
		} else if !strings.HasPrefix(pkg, "ringkv/") {
			continue
		} else if pkg == "ringkv/gateway/server" && dir == "node" { // its flags are kvgateway's: -dev only takes their defaults
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		*into = append(*into, file)
	}
	return own, client
}

// stringValue returns the value of a string literal or of a sum of them, and "" for anything else.
func stringValue(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.BasicLit:
		text, _ := strconv.Unquote(e.Value) // a number is no string
		return text
	case *ast.BinaryExpr:
		if x, y := stringValue(e.X), stringValue(e.Y); x != "" && y != "" {
			return x + y
		}
	}
	return ""
}

// lastName returns c for the expressions c and a.b.c.
func lastName(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.Ident:
		return e.Name
	case *ast.SelectorExpr:
		return e.Sel.Name
	}
	return ""
}

// fieldValue returns the string that a struct literal gives to a field.
func fieldValue(literal *ast.CompositeLit, field string) string {
	for _, element := range literal.Elts {
		if pair, ok := element.(*ast.KeyValueExpr); ok && lastName(pair.Key) == field {
			return stringValue(pair.Value)
		}
	}
	return ""
}

func withoutEmpty(all []string) []string {
	return slices.DeleteFunc(all, func(s string) bool { return s == "" })
}

// variablesRead returns the literals and constants that are passed to Getenv or LookupEnv.
func variablesRead(files []*ast.File) (names []string) {
	constants := map[string]string{}
	var arguments []ast.Expr
	for _, file := range files {
		for node := range ast.Preorder(file) {
			switch n := node.(type) {
			case *ast.ValueSpec:
				for i, value := range n.Values {
					constants[n.Names[i].Name] = stringValue(value)
				}
			case *ast.CallExpr:
				if name := lastName(n.Fun); name == "Getenv" || name == "LookupEnv" {
					arguments = append(arguments, n.Args...)
				}
			}
		}
	}
	for _, argument := range arguments {
		names = append(names, stringValue(argument), constants[lastName(argument)])
	}
	return withoutEmpty(names)
}

// isProgramsOwn reports whether a file belongs to one program, and not to a package that several share.
func isProgramsOwn(file *ast.File) bool {
	return file.Name.Name == "main" || file.Name.Name == "server"
}

// flagsAndCommands returns the flags that a file defines, and its commands: ringkv has a literal of
// the type command for each, and kvnode compares args[0] with their names.
func flagsAndCommands(file *ast.File) (flags, commands []string) {
	isMain := isProgramsOwn(file)
	for node := range ast.Preorder(file) {
		switch n := node.(type) {
		case *ast.CallExpr:
			if method := lastName(n.Fun); len(n.Args) >= 3 && flagDefinition.MatchString(method) {
				name := n.Args[0]
				if strings.HasSuffix(method, "Var") {
					name = n.Args[1]
				}
				flags = append(flags, stringValue(name))
			}
		case *ast.CompositeLit:
			if isMain && lastName(n.Type) == "command" {
				commands = append(commands, fieldValue(n, "name"))
			}
		case *ast.BinaryExpr:
			if word := stringValue(n.Y); isMain && commandName.MatchString(word) &&
				types.ExprString(n.X) == "args[0]" && word != "help" {
				commands = append(commands, word)
			}
		}
	}
	return withoutEmpty(flags), withoutEmpty(commands)
}

var commandName = regexp.MustCompile(`^[a-z]+$`)

// metricHelps returns the help of the metrics that a file declares: in a field Help, in a call of
// NewDesc, or in a call of a function of the same file that has a parameter named help.
func metricHelps(file *ast.File) (helps []string) {
	if !slices.ContainsFunc(file.Imports, func(spec *ast.ImportSpec) bool {
		return strings.Contains(spec.Path.Value, "prometheus")
	}) {
		return nil
	}
	position := map[string]int{"NewDesc": 1} // of the help among a function's arguments
	define := func(function string, signature *ast.FuncType) {
		var parameters []string
		for _, field := range signature.Params.List {
			for _, name := range field.Names {
				parameters = append(parameters, name.Name)
			}
		}
		if i := slices.Index(parameters, "help"); i >= 0 {
			position[function] = i
		}
	}
	var calls []*ast.CallExpr
	for node := range ast.Preorder(file) {
		switch n := node.(type) {
		case *ast.FuncDecl:
			define(n.Name.Name, n.Type)
		case *ast.AssignStmt:
			if function, ok := n.Rhs[0].(*ast.FuncLit); ok {
				define(lastName(n.Lhs[0]), function.Type)
			}
		case *ast.CompositeLit:
			helps = append(helps, fieldValue(n, "Help"))
		case *ast.CallExpr:
			calls = append(calls, n)
		}
	}
	for _, call := range calls {
		if i, ok := position[lastName(call.Fun)]; ok && i < len(call.Args) {
			helps = append(helps, stringValue(call.Args[i]))
		}
	}
	return withoutEmpty(helps)
}
