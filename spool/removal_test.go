package spool

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// calledNames returns, for each function of this package, the names of the functions that it calls.
func calledNames(t *testing.T) map[string][]string {
	files, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}
	calls := map[string][]string{}
	for _, name := range files {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		var function string
		for node := range ast.Preorder(file) {
			switch node := node.(type) {
			case *ast.FuncDecl:
				function = node.Name.Name
			case *ast.SelectorExpr:
				calls[function] = append(calls[function], node.Sel.Name)
			}
		}
	}
	return calls
}

func TestEveryRemovalIsListed(t *testing.T) {
	source, err := os.ReadFile("removal.go")
	if err != nil {
		t.Fatal(err)
	}
	guarantees, err := os.ReadFile("../doc/reference/guarantees.md")
	if err != nil {
		t.Fatal(err)
	}
	calls := calledNames(t)
	listed := map[string]bool{}
	for _, row := range regexp.MustCompile(`(?m)^//\t(\w+) .*`).FindAllStringSubmatch(string(source), -1) {
		listed[row[1]] = true
		if calls[row[1]] == nil {
			t.Errorf("removal.go lists %s, which does not exist", row[1])
		}
		for _, cause := range regexp.MustCompile(`"(.*?)"`).FindAllStringSubmatch(row[0], -1) {
			if !strings.Contains(string(guarantees), "| "+cause[1]+" |") {
				t.Errorf("guarantees.md does not name the cause %s", cause[0])
			}
		}
	}
	for function, called := range calls {
		removes := slices.Contains(called, "dequeue") || slices.Contains(called, "deleteDSN")
		if removes && !listed[function] {
			t.Errorf("%s removes mail; add it to the list in removal.go", function)
		}
	}
}
