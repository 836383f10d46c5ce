package api

import (
	"encoding/json"
	"go/ast"
	"go/parser"
	gotoken "go/token"
	"go/types"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"bsmtpd/test/tier"
)

// declarations returns the top-level names of the package in dir, each with its fields and methods.
func declarations(t *testing.T, dir string) map[string][]string {
	members := map[string][]string{}
	add := func(name string, more ...string) { members[name] = append(members[name], more...) }
	typeName := func(e ast.Expr) string {
		name := types.ExprString(e)
		return name[strings.LastIndexAny(name, "*.")+1:]
	}
	visit := func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.FuncDecl:
			if n.Recv == nil {
				add(n.Name.Name)
			} else {
				add(typeName(n.Recv.List[0].Type), n.Name.Name)
			}
		case *ast.ValueSpec:
			for _, name := range n.Names {
				add(name.Name)
			}
		case *ast.TypeSpec:
			add(n.Name.Name)
			if s, ok := n.Type.(*ast.StructType); ok {
				for _, field := range s.Fields.List {
					if field.Names == nil {
						add(n.Name.Name, typeName(field.Type))
					}
					for _, name := range field.Names {
						add(n.Name.Name, name.Name)
					}
				}
			}
		default:
			return true
		}
		return false
	}
	files, _ := filepath.Glob(dir + "/*.go") // the pattern is valid
	for _, name := range slices.DeleteFunc(files, func(name string) bool { return strings.HasSuffix(name, "_test.go") }) {
		file, err := parser.ParseFile(gotoken.NewFileSet(), name, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		ast.Inspect(file, visit)
	}
	return members
}

// Each line of a list has a released name, followed by its fields and methods. Add to it at a release; see
// "Rename a released name" in CONTRIBUTING.md.
func TestReleasedGoNamesStillExist(t *testing.T) {
	for _, pkg := range []string{"wire", "client"} {
		released, err := os.ReadFile("testdata/released_" + pkg + ".txt")
		if err != nil {
			t.Fatal(err)
		}
		declared := declarations(t, pkg)
		for line := range strings.Lines(string(released)) {
			names := strings.Fields(line)
			members, ok := declared[names[0]]
			if missing := slices.DeleteFunc(names[1:], func(m string) bool { return slices.Contains(members, m) }); !ok || len(missing) > 0 {
				t.Errorf("%s.%s %v was released and is missing", pkg, names[0], missing)
			}
		}
	}
}

func TestRenamedTypesKeepTheirSchemaNames(t *testing.T) {
	tier.LongUnderRace(t)
	declared := declarations(t, "wire")
	for name := range schemaNames {
		if _, ok := declared[name]; !ok {
			t.Errorf("schemaNames lists %s, which package wire does not declare", name)
		}
	}
	text := openAPIJSON(t)
	var doc struct {
		Components struct{ Schemas map[string]any }
	}
	if err := json.Unmarshal([]byte(text), &doc); err != nil || doc.Components.Schemas["Deed"] == nil {
		t.Fatalf("the schema Deed is missing: %v", err)
	}
	for name := range doc.Components.Schemas {
		if old := schemaNames[name]; old != "" {
			t.Errorf("the schema %s was renamed to %s", old, name)
		}
	}
}
