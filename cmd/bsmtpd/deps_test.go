package main_test

// This file loads a module and runs the architecture checks on it. The rules are in
// deps_rules_test.go, and each of the other deps_*_test.go files implements one kind of check.

import (
	"bytes"
	"fmt"
	"go/token"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"bsmtpd/test/tier"

	"golang.org/x/tools/go/packages"
)

// TestArchitectureRules checks this module against the rules.
func TestArchitectureRules(t *testing.T) {
	tier.Integration(t)
	tier.NoRace(t)
	m := checkModule(t, "../..")
	for _, v := range m.violations {
		t.Errorf("%s: %s", v.position, v.message)
	}
	for _, s := range m.staleEntries() {
		t.Errorf("deps_rules_test.go: %s", s)
	}
	m.checkPebbleStaysHidden(t)
}

// checkPebbleStaysHidden checks that the main users of package kv do not compile copies of pebble's generic types.
func (m *checkedModule) checkPebbleStaysHidden(t *testing.T) {
	wantCopies := map[string]bool{"internal/kv": true, "cluster": false, "cluster/consensus/dump": false, "node": false}
	for _, p := range m.packages {
		want, ok := wantCopies[p.name]
		if !ok {
			continue
		}
		object, err := os.ReadFile(p.ExportFile)
		if err != nil {
			t.Fatal(err)
		}
		if got := bytes.Contains(object, []byte("pebble/v2/internal/manifest.(*btree[go.shape")); got != want {
			t.Errorf("%s instantiates pebble's generic types: %t, want %t; see type opaque in internal/kv", p.name, got, want)
		}
	}
}

// TestArchitectureViolationsAreReported checks the module in testdata/deps, which breaks every
// rule. Each line that must be reported has a comment "// want TEXT".
func TestArchitectureViolationsAreReported(t *testing.T) {
	tier.Integration(t)
	tier.NoRace(t)
	m := checkModule(t, "testdata/deps")
	want := m.wantComments(t)
	if len(want) == 0 {
		t.Fatal("the fixture has no want comments")
	}
	for _, v := range m.violations {
		if text, ok := want[v.position]; !ok || !strings.Contains(v.message, text) {
			t.Errorf("%s: unexpected report: %s", v.position, v.message)
		}
		delete(want, v.position)
	}
	for position, text := range want {
		t.Errorf("%s: missing report: %s", position, text)
	}

	// The fixture has few of the real packages, so most table entries are stale for it.
	stale := m.staleEntries()
	for message, want := range map[string]bool{
		"topFolders: no package matches quota/...":           true,
		"topFolders: no package matches spool/...":           false,
		"statePackages: no package matches spool/body":       true,
		"importLimits: no package matches internal/textfile": true,
		"restrictedPackages: no package matches server/imap": true,
		"topFolders cluster: github.com/hashicorp is unused": true,
		"commonModules: golang.org/x is unused":              true,
		"stateLeaves: mail/idn is unused":                    true,
		"stateLeaves: mail is unused":                        false,
		"importLimits api/client: host is unused":            true,
		"importLimits api/client: api/wire is unused":        false,
		"ioExceptions cmd/bsmtpd: os.Stdin is unused":        true,
		"ioExceptions cmd/bsmtpd: os.Args is unused":         false,
	} {
		if got := slices.Contains(stale, message); got != want {
			t.Errorf("%q: reported = %t, want %t", message, got, want)
		}
	}
}

// checkedModule is a type-checked module and the results of checking it.
type checkedModule struct {
	dir, path  string
	packages   []*checkedPackage // sorted by name
	violations []ruleViolation
	used       map[ruleEntry]bool // the permissions that some code needed
}

// checkedPackage is one package of a checkedModule, without its test files.
type checkedPackage struct {
	*packages.Package
	module *checkedModule
	name   string // import path relative to the module
	folder int    // index in topFolders, or -1
}

type ruleViolation struct{ position, message string }

// ruleEntry identifies one entry of a list in deps_rules_test.go.
type ruleEntry struct{ list, entry string }

// checkModule loads the module in dir and runs all checks.
func checkModule(t *testing.T, dir string) *checkedModule {
	t.Helper()
	// Without NeedDeps, the types of dependencies come from the build cache's export data.
	loaded, err := packages.Load(&packages.Config{
		Mode: packages.NeedName | packages.NeedExportFile | packages.NeedFiles | packages.NeedModule | packages.NeedImports |
			packages.NeedSyntax | packages.NeedTypes | packages.NeedTypesInfo | packages.NeedTypesSizes,
		Dir: dir,
	}, "./...")
	if err != nil {
		t.Fatal(err)
	}
	for _, pkg := range loaded {
		if len(pkg.Errors) > 0 {
			t.Fatalf("%s does not build: %v", pkg.PkgPath, pkg.Errors[0])
		}
	}
	if len(loaded) == 0 || loaded[0].Module == nil {
		t.Fatalf("%s contains no Go module", dir)
	}
	slices.SortFunc(loaded, func(a, b *packages.Package) int { return strings.Compare(a.PkgPath, b.PkgPath) })

	m := &checkedModule{dir: loaded[0].Module.Dir, path: loaded[0].Module.Path, used: map[ruleEntry]bool{}}
	for _, pkg := range loaded {
		name, _ := m.relative(pkg.PkgPath)
		p := &checkedPackage{Package: pkg, module: m, name: name, folder: topFolderIndex(name)}
		m.packages = append(m.packages, p)
		for _, file := range p.Syntax {
			p.checkImports(file)
			p.checkIO(file)
			p.checkDeterminism(file)
			p.checkPackageState(file)
		}
	}
	m.checkFolders()
	m.checkTextMatches()
	return m
}

// relative returns an import path without the module path, and whether it belongs to the module.
func (m *checkedModule) relative(path string) (string, bool) {
	if path == m.path {
		return ".", true
	}
	return strings.CutPrefix(path, m.path+"/")
}

// position formats a location as "file:line", relative to the module.
func (m *checkedModule) position(file string, line int) string {
	return fmt.Sprintf("%s:%d", strings.TrimPrefix(file, m.dir+string(filepath.Separator)), line)
}

// report records a violation at pos, or at the package's directory if pos is token.NoPos.
func (p *checkedPackage) report(pos token.Pos, format string, args ...any) {
	v := ruleViolation{p.name, fmt.Sprintf(format, args...)}
	if pos.IsValid() {
		at := p.Fset.Position(pos)
		v.position = p.module.position(at.Filename, at.Line)
	}
	if !slices.Contains(p.module.violations, v) {
		p.module.violations = append(p.module.violations, v)
	}
}

// reportPackage records a violation at the first package clause, if the package has one.
func (p *checkedPackage) reportPackage(format string, args ...any) {
	pos := token.NoPos
	if len(p.Syntax) > 0 {
		pos = p.Syntax[0].Package
	}
	p.report(pos, format, args...)
}

// allows reports whether an entry of the named list matches path, and marks that entry as used.
func (m *checkedModule) allows(name, list, path string) bool {
	for entry := range strings.FieldsSeq(list) {
		if matchesEntry(entry, path) {
			m.used[ruleEntry{name, entry}] = true
			return true
		}
	}
	return false
}

// staleEntries describes the table entries that name a missing package or grant an unused
// permission.
func (m *checkedModule) staleEntries() []string {
	var stale []string
	mustExist := func(name, list string) {
		for entry := range strings.FieldsSeq(list) {
			if !slices.ContainsFunc(m.packages, func(p *checkedPackage) bool { return matchesEntry(entry, p.name) }) {
				stale = append(stale, fmt.Sprintf("%s: no package matches %s", name, entry))
			}
		}
	}
	mustBeUsed := func(name, list string) {
		for entry := range strings.FieldsSeq(list) {
			if !m.used[ruleEntry{name, entry}] {
				stale = append(stale, fmt.Sprintf("%s: %s is unused", name, entry))
			}
		}
	}
	mustExist("sharedPackages", sharedPackages)
	mustExist("testPackages", testPackages)
	mustExist("statePackages", statePackages)
	mustExist("packageStateExceptions", packageStateExceptions)
	mustBeUsed("commonModules", commonModules)
	mustBeUsed("stateLeaves", stateLeaves)
	mustBeUsed("keywordFields", keywordFields)
	mustExist("textAdapters", textAdapters)
	for _, f := range topFolders {
		mustExist("topFolders", f.name+"/...")
		mustBeUsed("topFolders "+f.name, f.modules)
	}
	for name, limit := range importLimits {
		mustExist("importLimits", name)
		mustBeUsed("importLimits "+name, limit)
	}
	for _, r := range restrictedPackages {
		mustExist("restrictedPackages", r.packages+" "+r.importers)
	}
	for _, e := range ioExceptions {
		mustBeUsed("ioExceptions "+e.packages, e.names)
	}
	slices.Sort(stale)
	return slices.Compact(stale)
}

// wantComments returns the text of each "// want TEXT" comment by its position.
func (m *checkedModule) wantComments(t *testing.T) map[string]string {
	t.Helper()
	want := map[string]string{}
	for _, p := range m.packages {
		for _, name := range p.GoFiles {
			source, err := os.ReadFile(name)
			if err != nil {
				t.Fatal(err)
			}
			for i, line := range strings.Split(string(source), "\n") {
				if _, text, ok := strings.Cut(line, "// want "); ok {
					want[m.position(name, i+1)] = text
				}
			}
		}
	}
	return want
}
