package measure_test

import (
	"bytes"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const (
	measureImport = `"bsmtpd/test/measure"`
	metricsImport = `"runtime/metrics"`
)

// Go's test cache records the directories and files that this test reads, so a change to any test file repeats it.
func TestTestsMeasureOnlyThroughThisPackage(t *testing.T) {
	const root = "../.."
	users := 0
	err := filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || path == root {
			return err
		}
		if entry.IsDir() && isExempt(strings.TrimPrefix(path, root+"/")) {
			return filepath.SkipDir
		}
		if !strings.HasSuffix(path, "_test.go") {
			return nil
		}
		source, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		if bytes.Contains(source, []byte(measureImport)) {
			users++
		}
		for _, problem := range usageProblems(t, source) {
			t.Errorf("%s: %s", path, problem)
		}
		return nil
	})
	if err != nil || users == 0 {
		t.Errorf("found %d files that import this package; error %v", users, err)
	}
}

// isExempt reports whether a directory, relative to the module's root, has no tests to check.
func isExempt(dir string) bool {
	name := filepath.Base(dir)
	if strings.HasPrefix(name, ".") || name == "testdata" {
		return true
	}
	return slices.Contains([]string{"test/measure", "bin", "data", "cluster-data"}, dir) // Git ignores the last three
}

// usageProblems returns the violations of this package's rules in the source of a test file.
func usageProblems(t *testing.T, source []byte) (problems []string) {
	mentions := func(text string) bool { return bytes.Contains(source, []byte(text)) }
	if !slices.ContainsFunc([]string{measureImport, metricsImport, "ReadMemStats", "AllocsPerRun"}, mentions) {
		return nil
	}
	file, err := parser.ParseFile(token.NewFileSet(), "", source, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	forbidden := []string{"runtime.ReadMemStats", "testing.AllocsPerRun"}
	imported := false
	for _, spec := range file.Imports {
		switch {
		case spec.Path.Value == measureImport:
			imported = true
		case spec.Path.Value == metricsImport && spec.Name != nil:
			forbidden = append(forbidden, spec.Name.Name+".Read")
		case spec.Path.Value == metricsImport:
			forbidden = append(forbidden, "metrics.Read")
		}
	}
	calledByTest := false
	for _, decl := range file.Decls {
		function := ""
		if f, ok := decl.(*ast.FuncDecl); ok && f.Recv == nil {
			function = f.Name.Name
		}
		if strings.HasPrefix(function, "Benchmark") {
			continue
		}
		for _, name := range qualifiedNames(decl) {
			if slices.Contains(forbidden, name) {
				problems = append(problems, fmt.Sprintf("%s depends on the machine; use package test/measure", name))
			}
			if strings.HasPrefix(function, "Test") && strings.HasPrefix(name, "measure.") {
				calledByTest = true
			}
		}
	}
	if imported && !calledByTest {
		problems = append(problems, "no Test function calls package measure in its own body, so the release check cannot find it")
	}
	return problems
}

// qualifiedNames returns the expressions of the form "package.Name" in a declaration.
func qualifiedNames(decl ast.Decl) (names []string) {
	for node := range ast.Preorder(decl) {
		selector, ok := node.(*ast.SelectorExpr)
		if !ok {
			continue
		}
		if qualifier, ok := selector.X.(*ast.Ident); ok {
			names = append(names, qualifier.Name+"."+selector.Sel.Name)
		}
	}
	return names
}

func TestUsageProblemsAreReported(t *testing.T) {
	for source, want := range map[string]int{
		`func TestA() { runtime.ReadMemStats(nil) }`:                                  1,
		`func helper() { testing.AllocsPerRun(1, nil) }`:                              1,
		`import "runtime/metrics"; func TestA() { metrics.Read(nil) }`:                1,
		`import m "runtime/metrics"; func TestA() { m.Read(nil) }`:                    1,
		`func BenchmarkA() { runtime.ReadMemStats(nil) }`:                             0,
		`import "bsmtpd/test/measure"; func helper() { measure.Cold() }`:              1,
		`import "bsmtpd/test/measure"; func TestA() { f(func() { measure.Cold() }) }`: 0,
	} {
		if got := usageProblems(t, []byte("package p; "+source)); len(got) != want {
			t.Errorf("%s: got %q, want %d problems", source, got, want)
		}
	}
}
