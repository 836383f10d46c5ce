package main_test

import (
	"go/ast"
	"go/token"
	"go/types"
	"strings"
)

// checkPackageState reports package variables that hold mutable state, which the nodes of a test
// would share because they run in one process. It finds variables of types that exist only to be
// mutated (locks, atomics, channels), and variables that a function other than init modifies.
// It does not detect changes made through a pointer or a method.
func (p *checkedPackage) checkPackageState(file *ast.File) {
	if isListed(packageStateExceptions, p.name) {
		return
	}
	for _, decl := range file.Decls {
		switch decl := decl.(type) {
		case *ast.GenDecl:
			for _, spec := range decl.Specs {
				if v, ok := spec.(*ast.ValueSpec); ok && decl.Tok == token.VAR {
					p.checkVariableTypes(v)
				}
			}
		case *ast.FuncDecl:
			if !runsBeforeMain(decl) {
				p.checkAssignments(decl)
			}
		}
		if runsBeforeMain(decl) {
			ast.Inspect(decl, func(n ast.Node) bool {
				if _, ok := n.(*ast.GoStmt); ok {
					p.report(n.Pos(), "a goroutine is started before main")
				}
				return true
			})
		}
	}
}

// runsBeforeMain reports whether decl is an init function or a package-level initializer.
func runsBeforeMain(decl ast.Decl) bool {
	fn, ok := decl.(*ast.FuncDecl)
	return !ok || fn.Recv == nil && fn.Name.Name == "init"
}

func (p *checkedPackage) checkVariableTypes(spec *ast.ValueSpec) {
	for _, id := range spec.Names {
		obj := p.TypesInfo.Defs[id]
		if obj != nil && holdsState(obj.Type(), 0) {
			p.report(id.Pos(), "package variable %s holds state (%s)", id.Name, types.TypeString(obj.Type(), types.RelativeTo(p.Types)))
		}
	}
}

// holdsState reports whether t is or contains a channel or a type of sync or sync/atomic.
func holdsState(t types.Type, depth int) bool {
	if named, ok := types.Unalias(t).(*types.Named); ok && named.Obj().Pkg() != nil {
		if path := named.Obj().Pkg().Path(); path == "sync" || path == "sync/atomic" {
			return true
		}
	}
	switch u := t.Underlying().(type) {
	case *types.Chan:
		return true
	case *types.Pointer:
		return depth < 3 && holdsState(u.Elem(), depth+1) && strings.HasPrefix(types.TypeString(u.Elem(), nil), "sync")
	case *types.Array:
		return depth < 3 && holdsState(u.Elem(), depth+1)
	case *types.Struct:
		for field := range u.Fields() {
			if depth < 3 && holdsState(field.Type(), depth+1) {
				return true
			}
		}
	}
	return false
}

// checkAssignments reports where fn modifies a package variable or takes its address.
func (p *checkedPackage) checkAssignments(fn *ast.FuncDecl) {
	checkTarget := func(e ast.Expr) {
		if id := baseVariable(e); id != nil {
			obj := p.TypesInfo.Uses[id]
			if v, ok := obj.(*types.Var); ok && v.Parent() == p.Types.Scope() {
				p.report(e.Pos(), "package variable %s is changed", id.Name)
			}
		}
	}
	ast.Inspect(fn, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.AssignStmt:
			for _, e := range n.Lhs {
				checkTarget(e)
			}
		case *ast.IncDecStmt:
			checkTarget(n.X)
		case *ast.UnaryExpr:
			if n.Op == token.AND {
				checkTarget(n.X)
			}
		case *ast.CallExpr:
			if id, ok := n.Fun.(*ast.Ident); ok && (id.Name == "delete" || id.Name == "clear") && len(n.Args) > 0 {
				if _, builtin := p.TypesInfo.Uses[id].(*types.Builtin); builtin {
					checkTarget(n.Args[0])
				}
			}
		}
		return true
	})
}

// baseVariable returns the x of an expression such as x.f[i], or nil if there is none.
func baseVariable(e ast.Expr) *ast.Ident {
	for {
		switch x := e.(type) {
		case *ast.Ident:
			return x
		case *ast.IndexExpr:
			e = x.X
		case *ast.SelectorExpr:
			e = x.X
		case *ast.ParenExpr:
			e = x.X
		default:
			return nil // includes *p, whose target is unknown
		}
	}
}
