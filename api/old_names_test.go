package api

import (
	"encoding/json"
	"go/ast"
	"go/parser"
	gotoken "go/token"
	"go/types"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"bsmtpd/test/tier"
)

func TestOldMetricNamesCanBeTurnedOff(t *testing.T) {
	fx := newFixture(t)
	fx.server.deps.Metrics.GaugeVec("scanner_up", "Help.", "engine").WithLabelValues("clamd").Set(1)
	fx.server.deps.Metrics.DurationHistogram("raft_fsync_seconds", "Help.").Observe(2)
	for _, on := range []bool{true, false} {
		fx.configure(func(c *Config) { c.MetricsLegacyNames = on })
		_, text := fx.rawAdmin("GET", "/metrics", "")
		for line, want := range map[string]bool{
			`bsmtpd_scanner_up{engine="clamd"} 1`:                           true,
			`bsmtpd_engine_works{engine="clamd"} 1`:                         on,
			"# HELP bsmtpd_engine_works Deprecated: use bsmtpd_scanner_up.": on,
			"bsmtpd_log_sync_seconds_sum 2":                                 on,
		} {
			if got := strings.Contains(text, line+"\n"); got != want {
				t.Errorf("metrics_legacy_names=%v: %q is present: %v", on, line, got)
			}
		}
	}
}

// declarations returns the top-level names of the package in dir, each with its fields and methods, and the aliases of
// its types.
func declarations(t *testing.T, dir string) (members map[string][]string, aliases map[string]string) {
	members, aliases = map[string][]string{}, map[string]string{}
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
			if add(n.Name.Name); n.Assign.IsValid() {
				aliases[typeName(n.Type)] = n.Name.Name
			} else if s, ok := n.Type.(*ast.StructType); ok {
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
	for name, alias := range aliases {
		members[alias] = members[name]
	}
	return members, aliases
}

// Each line of a list has a released name, followed by its fields and methods. Add to it at a release, and never remove
// a name.
func TestReleasedGoNamesStillExist(t *testing.T) {
	for _, pkg := range []string{"wire", "client"} {
		released, err := os.ReadFile("testdata/released_" + pkg + ".txt")
		if err != nil {
			t.Fatal(err)
		}
		declared, _ := declarations(t, pkg)
		for line := range strings.Lines(string(released)) {
			names := strings.Fields(line)
			members, ok := declared[names[0]]
			if missing := slices.DeleteFunc(names[1:], func(m string) bool { return slices.Contains(members, m) }); !ok || len(missing) > 0 {
				t.Errorf("%s.%s %v was released and is missing; keep it in deprecated.go", pkg, names[0], missing)
			}
		}
	}
}

func TestSchemaNamesMatchAliases(t *testing.T) {
	tier.LongUnderRace(t)
	if _, aliases := declarations(t, "wire"); !maps.Equal(aliases, schemaNames) {
		t.Errorf("schemaNames is %v, want %v", schemaNames, aliases)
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
