package main_test

import (
	"go/ast"
	"go/types"
	"slices"
	"strings"
)

// checkIO reports uses of ioNames that ioExceptions does not allow.
func (p *checkedPackage) checkIO(file *ast.File) {
	p.eachImportedName(file, func(id *ast.Ident, path string) {
		if listsName(ioNames, path, id.Name) && !p.canUseIO(path, id.Name) {
			p.report(id.Pos(), "only host may use %s.%s; go through a host.Host", path, id.Name)
		}
	})
}

func (p *checkedPackage) canUseIO(path, name string) bool {
	for _, e := range ioExceptions {
		for entry := range strings.FieldsSeq(e.names) {
			if isListed(e.packages, p.name) && (entry == "*" || entry == path+".*" || entry == path+"."+name) {
				p.module.used[ruleEntry{"ioExceptions " + e.packages, entry}] = true
				return true
			}
		}
	}
	return false
}

// checkDeterminism reports code in a state package whose result can differ between runs: uses of
// nondeterministicNames, concurrency, and iteration over a map.
func (p *checkedPackage) checkDeterminism(file *ast.File) {
	if !isListed(statePackages, p.name) {
		return
	}
	p.eachImportedName(file, func(id *ast.Ident, path string) {
		if listsName(nondeterministicNames, path, id.Name) {
			p.report(id.Pos(), "state package %s may not use %s.%s", p.name, path, id.Name)
		}
	})
	annotated := p.deterministicLines(file)
	reportMapOrder := func(n ast.Node) {
		if !annotated[p.Fset.Position(n.Pos()).Line] {
			p.report(n.Pos(), "map iteration order is random; sort the keys, or add //deterministic: REASON")
		}
	}
	sorted := map[ast.Expr]bool{} // arguments of slices.Sorted and its variants
	ast.Inspect(file, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.GoStmt:
			p.report(n.Pos(), "state package %s may not start goroutines", p.name)
		case *ast.SelectStmt:
			p.report(n.Pos(), "state package %s may not use select", p.name)
		case *ast.RangeStmt:
			if _, ok := p.TypesInfo.TypeOf(n.X).Underlying().(*types.Map); ok {
				reportMapOrder(n)
			}
		case *ast.CallExpr:
			if p.isCallTo(n, "slices", "Sorted", "SortedFunc", "SortedStableFunc") {
				sorted[n.Args[0]] = true
			}
			if p.isCallTo(n, "maps", "Keys", "Values", "All") && !sorted[n] {
				reportMapOrder(n)
			}
		}
		return true
	})
}

// deterministicLines returns the lines that have a "//deterministic: REASON" comment or directly
// follow one.
func (p *checkedPackage) deterministicLines(file *ast.File) map[int]bool {
	lines := map[int]bool{}
	for _, group := range file.Comments {
		for _, c := range group.List {
			reason, ok := strings.CutPrefix(c.Text, "//deterministic:")
			if ok && strings.TrimSpace(reason) != "" {
				line := p.Fset.Position(c.Pos()).Line
				lines[line], lines[line+1] = true, true
			}
		}
	}
	return lines
}

// eachImportedName calls visit for each identifier that refers to another package, with that
// package's import path. It skips methods and fields, because their type or constructor is visited
// where it is named. The ListenAndServe methods are visited: they open a socket on a harmless type.
func (p *checkedPackage) eachImportedName(file *ast.File, visit func(id *ast.Ident, path string)) {
	ast.Inspect(file, func(n ast.Node) bool {
		if id, ok := n.(*ast.Ident); ok {
			obj := p.TypesInfo.Uses[id]
			imported := obj != nil && obj.Pkg() != nil && obj.Pkg() != p.Types
			if imported && (!isMethodOrField(obj) || strings.HasPrefix(id.Name, "ListenAndServe")) {
				visit(id, obj.Pkg().Path())
			}
		}
		return true
	})
}

func isMethodOrField(obj types.Object) bool {
	switch o := obj.(type) {
	case *types.Func:
		return o.Signature().Recv() != nil
	case *types.Var:
		return o.IsField()
	}
	return false
}

// listsName reports whether table contains the given name of the package at path.
func listsName(table map[string]string, path, name string) bool {
	return table[path] == "*" || slices.Contains(strings.Fields(table[path]), name)
}

// isCallTo reports whether call invokes one of the named functions of the package at path.
func (p *checkedPackage) isCallTo(call *ast.CallExpr, path string, names ...string) bool {
	fun := call.Fun
	if index, ok := fun.(*ast.IndexExpr); ok {
		fun = index.X
	}
	sel, ok := fun.(*ast.SelectorExpr)
	if !ok {
		return false
	}
	obj := p.TypesInfo.Uses[sel.Sel]
	return obj != nil && obj.Pkg() != nil && obj.Pkg().Path() == path && slices.Contains(names, obj.Name())
}
