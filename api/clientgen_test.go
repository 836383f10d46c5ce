package api

import (
	"encoding/json"
	"flag"
	"fmt"
	"go/format"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/test/tier"
)

var update = flag.Bool("update", false, "rewrite the generated files of api/client and testdata/imports.txt")

// TestGeneratedClient checks that client/*_gen.go match the OpenAPI document and client/methods.txt, which describes
// its own format.
func TestGeneratedClient(t *testing.T) {
	tier.LongUnderRace(t)
	operations := clientOperations(t)
	table, err := os.ReadFile("client/methods.txt")
	if err != nil {
		t.Fatal(err)
	}
	files, file := map[string]string{}, ""
	for line := range strings.SplitSeq(strings.ReplaceAll(string(table), "\n\t", "\t"), "\n") {
		switch {
		case line == "" || line[0] == '#':
		case line[0] == '[':
			file = filepath.Join("client", strings.Trim(line, "[]")+"_gen.go")
		default:
			method, err := clientMethod(line, operations)
			if err != nil {
				t.Fatalf("client/methods.txt: %s: %v", line, err)
			}
			files[file] += method
		}
	}
	for file, methods := range files {
		want, err := clientFile(methods)
		if err != nil {
			t.Fatalf("%s: %v", file, err)
		}
		if *update {
			if err := os.WriteFile(file, want, 0o644); err != nil {
				t.Fatal(err)
			}
		} else if got, err := os.ReadFile(file); err != nil || string(got) != string(want) {
			t.Errorf("%s is out of date; run: go test ./api -run TestGeneratedClient -update", file)
		}
	}
	existing, _ := filepath.Glob("client/*_gen.go") // the pattern is valid
	for _, file := range existing {
		if files[file] == "" {
			t.Errorf("%s has no entries in client/methods.txt; delete it", file)
		}
	}
}

// clientOperation is the part of an OpenAPI operation that the generator uses.
type clientOperation struct {
	OperationID, Summary string
	Parameters           []openAPIParameter
	RequestBody          openAPIBody
	Responses            map[string]openAPIBody

	method, path string
}

type openAPIParameter struct{ Name, In string }

type openAPIBody struct {
	Content map[string]struct{ Schema openAPISchema } // by media type
}

type openAPISchema struct {
	Ref   string `json:"$ref"`
	Items *openAPISchema
}

// goType returns the schema's type in package wire, or "" if the schema has no name.
func (s openAPISchema) goType() string {
	switch {
	case s.Items != nil:
		return "[]" + s.Items.goType()
	case s.Ref != "":
		for goName, name := range schemaNames {
			if name == path.Base(s.Ref) {
				return "wire." + goName
			}
		}
		return "wire." + path.Base(s.Ref)
	}
	return ""
}

// clientOperations returns the server's operations by ID.
func clientOperations(t *testing.T) map[string]clientOperation {
	text := openAPIJSON(t)
	var doc struct {
		Paths map[string]map[string]clientOperation
	}
	if err := json.Unmarshal([]byte(text), &doc); err != nil {
		t.Fatal(err)
	}
	operations := map[string]clientOperation{}
	for pattern, methods := range doc.Paths {
		for method, op := range methods {
			op.method, op.path = strings.ToUpper(method), strings.TrimPrefix(pattern, wire.Prefix)
			operations[op.OperationID] = op
		}
	}
	return operations
}

// clientParam is a parameter of a client method.
type clientParam struct{ name, goType string }

// parseClientParams parses a Go parameter list such as "a, b string, n int".
func parseClientParams(list string) (params []clientParam) {
	goType := ""
	for _, field := range slices.Backward(strings.FieldsFunc(list, func(r rune) bool { return r == ',' })) {
		name, declared, ok := strings.Cut(strings.TrimSpace(field), " ")
		if ok {
			goType = declared
		}
		params = slices.Insert(params, 0, clientParam{name, goType})
	}
	return params
}

// asText returns an expression that converts the parameter to a string, unless it has a string type.
func (p clientParam) asText() string {
	switch p.goType {
	case "bool", "int", "int64", "uint64":
		return "fmt.Sprint(" + p.name + ")"
	}
	return p.name
}

var (
	clientEntry     = regexp.MustCompile(`^(\S+) +(\w+)\(([^)]*)\)([^\t]*)(.*)$`)
	pathPlaceholder = regexp.MustCompile(`\{\w+\}`)
	jsonLinesClause = regexp.MustCompile(`, as JSON lines of \w+`)
	commentLine     = regexp.MustCompile(`(\S.{0,116})(?:\s+|$)`) // 120 columns with "// "
)

// clientMethod returns the source of the method for a table entry.
func clientMethod(entry string, operations map[string]clientOperation) (string, error) {
	m := clientEntry.FindStringSubmatch(entry)
	if m == nil {
		return "", fmt.Errorf("want an operation ID, Method(parameters) and optional bindings")
	}
	id, name, params, bindings, note := m[1], m[2], m[3], m[4], m[5]
	op, ok := operations[id]
	if !ok {
		return "", fmt.Errorf("unknown operation %q", id)
	}
	setup, args, err := op.request(parseClientParams(params), strings.Fields(bindings))
	if err != nil {
		return "", err
	}
	results, send := "error", args.call("exec", "")
	for status, response := range op.Responses {
		if status == "default" || status == "204" {
			continue
		}
		if item := response.Content[wire.JSONLines].Schema.goType(); item != "" {
			results, send = "iter.Seq2["+item+", error]", args.call("rows", "["+item+"]")
		} else if value := response.Content["application/json"].Schema.goType(); value != "" {
			results, send = "("+value+", error)", args.call("call", "["+value+"]")
		} else if len(response.Content) > 0 || status == "200" {
			return "", fmt.Errorf("response %s has no named schema; write the method by hand", status)
		}
	}
	summary := jsonLinesClause.ReplaceAllString(strings.ToLower(op.Summary[:1])+op.Summary[1:], "")
	doc := fmt.Sprintf("%s calls %s %s to %s.%s", name, op.method, op.path, summary, strings.ReplaceAll(note, "\t", " "))
	return fmt.Sprintf("\n%sfunc (c *Client) %s(ctx context.Context, %s) %s {\n%sreturn %s\n}\n",
		commentLine.ReplaceAllString(doc, "// $1\n"), name, params, results, setup, send), nil
}

// clientArgs holds the HTTP method of a request, and the expressions for its other arguments.
type clientArgs struct{ method, path, query, body string }

// call returns an expression that calls the client's method exec, call or rows, or its short form for the HTTP method.
func (a clientArgs) call(name, typeArgs string) string {
	args := []string{"ctx", a.path, a.query, a.body}
	switch name + " " + a.method {
	case "call GET":
		name, args = "get", args[:3]
	case "rows GET":
		name, args = "list", args[:3]
	case "call POST":
		name = "post"
	default:
		args = slices.Insert(args, 1, "http.Method"+a.method[:1]+strings.ToLower(a.method[1:]))
	}
	return "c." + name + typeArgs + "(" + strings.Join(args, ", ") + ")"
}

// request returns the statements that build the query, and the arguments of the request. Every parameter must be used
// exactly once.
func (op clientOperation) request(params []clientParam, bindings []string) (setup string, args clientArgs, err error) {
	target := `"` + op.path + `"`
	for _, placeholder := range pathPlaceholder.FindAllString(op.path, -1) {
		if len(params) == 0 {
			return "", args, fmt.Errorf("no parameter for %s in the path", placeholder)
		}
		target = strings.Replace(target, placeholder, `"+esc(`+params[0].asText()+`)+"`, 1)
		params = params[1:]
	}
	query, body := "nil", "nil"
	bodyType, bodyFields := op.RequestBody.Content["application/json"].Schema.goType(), ""
	hasQuery := func(name string) bool { return slices.Contains(op.Parameters, openAPIParameter{name, "query"}) }
	for _, binding := range bindings {
		key, name, _ := strings.Cut(binding, "=")
		i := slices.IndexFunc(params, func(p clientParam) bool { return p.name == name })
		if i < 0 {
			return "", args, fmt.Errorf("%s: the parameter is unknown or already used", binding)
		}
		key, optional := strings.CutSuffix(key, "?")
		switch field, inBody := strings.CutPrefix(key, "body."); {
		case inBody && bodyType != "":
			bodyFields += field + ": " + name + ","
			body = bodyType + "{" + bodyFields + "}"
		case !hasQuery(key):
			return "", args, fmt.Errorf("the operation does not accept %s", key)
		case optional:
			setup += fmt.Sprintf("add(q, %q, %s)\n", key, params[i].asText())
		default:
			setup += fmt.Sprintf("set(q, %q, %s)\n", key, name)
		}
		params = slices.Delete(params, i, i+1)
	}
	if setup != "" {
		query = "url.Values{}"
	}
	for _, p := range params {
		switch {
		case p.goType == "Page" && hasQuery("after") && hasQuery("limit"):
			query = p.name + ".query()"
		case p.goType == bodyType && body == "nil":
			body = p.name
		default:
			return "", args, fmt.Errorf("parameter %s is not used", p.name)
		}
	}
	if len(op.RequestBody.Content) > 0 && body == "nil" {
		return "", args, fmt.Errorf("no parameter for the request body")
	}
	if setup != "" {
		setup, query = "q := "+query+"\n"+setup, "q"
	}
	return setup, clientArgs{op.method, strings.TrimSuffix(target, `+""`), query, body}, nil
}

// clientFile returns a formatted source file with the methods and the imports that they use.
func clientFile(methods string) ([]byte, error) {
	source := "// Code generated from methods.txt by \"go test ./api -run TestGeneratedClient -update\". DO NOT EDIT.\n\n" +
		"package client\n\nimport (\n"
	for _, group := range []string{"context fmt iter net/http net/url", "bsmtpd/api/wire bsmtpd/mail"} {
		for pkg := range strings.FieldsSeq(group) {
			if regexp.MustCompile(`\b` + path.Base(pkg) + `\.[A-Z]`).MatchString(methods) {
				source += `"` + pkg + "\"\n"
			}
		}
		source += "\n"
	}
	return format.Source([]byte(source + ")\n" + methods))
}
