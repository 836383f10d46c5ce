package main_test

// This file checks that no decision depends on text for people: the result of Error, or a stored reason.

import (
	"cmp"
	"go/ast"
	"go/constant"
	"go/token"
	"go/types"
	"path/filepath"
	"slices"
	"strings"
	"unicode"
)

// textMatchComment, followed by a reason, permits a match that only lays out, redacts or searches text. On the first
// line of a function, it applies to the whole function.
const textMatchComment = "//textmatch: "

// textFlow follows strings through the variables of a module, without regard to the order of statements. It does not
// follow them through fields or interface calls, so textFields lists the fields.
type textFlow struct {
	origins map[types.Object]textOrigins // of variables
	matched map[string]textOrigins       // the parameters on which a function matches, by its full name
	results map[string]textOrigins       // of a function's string results, by its full name
	sites   map[string]string            // where such a function matches, for the report
	changed bool
}

// textOrigins is the set of sources from which a string can derive: text for people, and the parameters of the function.
type textOrigins uint64

const humanText textOrigins = 1

func parameterOrigin(i int) textOrigins { return 2 << i }

// checkTextMatches reports each match on text for people outside the files that may contain one.
func (m *checkedModule) checkTextMatches() {
	flow := &textFlow{
		origins: map[types.Object]textOrigins{},
		matched: map[string]textOrigins{},
		results: map[string]textOrigins{},
		sites:   map[string]string{},
	}
	var functions []textFunction
	for _, p := range m.packages {
		for _, file := range p.Syntax {
			if !p.mayMatchText(file) {
				functions = append(functions, flow.functionsOf(p, file)...)
			}
		}
	}
	for flow.changed = true; flow.changed; {
		flow.changed = false
		for _, f := range functions {
			ast.Inspect(f.decl, f.visit)
		}
	}
}

// mayMatchText reports whether a file is exempt from checkTextMatches.
func (p *checkedPackage) mayMatchText(file *ast.File) bool {
	name := filepath.Base(p.Fset.Position(file.Pos()).Filename)
	if name != legacyTextFile && name != foreignTextFile {
		return isListed(testPackages, p.name) || p.module.allows("textAdapters", textAdapters, p.name)
	}
	hasFileComment := slices.ContainsFunc(file.Comments, func(c *ast.CommentGroup) bool { return strings.HasPrefix(c.Text(), "This file ") })
	if !hasFileComment {
		p.report(file.Package, `%s needs a comment "This file ..." that says whose text it parses`, name)
	}
	return true
}

// textFunction is a top-level declaration that checkTextMatches visits.
type textFunction struct {
	*textFlow
	pkg       *checkedPackage
	decl      ast.Decl
	name      string       // empty unless decl is a function
	permitted map[int]bool // the lines with a textMatchComment
}

func (flow *textFlow) functionsOf(p *checkedPackage, file *ast.File) (functions []textFunction) {
	permitted := map[int]bool{}
	for _, group := range file.Comments {
		for _, c := range group.List {
			if strings.HasPrefix(c.Text, textMatchComment) {
				permitted[p.Fset.Position(c.Pos()).Line] = true
			}
		}
	}
	for _, decl := range file.Decls {
		f := textFunction{textFlow: flow, pkg: p, decl: decl, permitted: permitted}
		if decl, ok := decl.(*ast.FuncDecl); ok {
			fn := p.TypesInfo.Defs[decl.Name].(*types.Func)
			f.name = fn.FullName()
			for i := range fn.Signature().Params().Len() {
				flow.origins[fn.Signature().Params().At(i)] = parameterOrigin(i)
			}
		}
		functions = append(functions, f)
	}
	return functions
}

func addOrigins[K comparable](flow *textFlow, sets map[K]textOrigins, key K, origins textOrigins) {
	if origins&^sets[key] != 0 {
		sets[key] |= origins
		flow.changed = true
	}
}

func (f textFunction) visit(n ast.Node) bool {
	switch n := n.(type) {
	case *ast.AssignStmt:
		for i, target := range n.Lhs {
			f.assign(target, n.Rhs[min(i, len(n.Rhs)-1)])
		}
	case *ast.ValueSpec:
		for i := range min(len(n.Names), len(n.Values)) {
			f.assign(n.Names[i], n.Values[i])
		}
	case *ast.RangeStmt:
		f.assign(n.Key, n.X)
		f.assign(n.Value, n.X)
	case *ast.ReturnStmt:
		for _, result := range n.Results {
			addOrigins(f.textFlow, f.results, f.name, f.originsOf(result))
		}
	case *ast.BinaryExpr:
		if n.Op == token.EQL || n.Op == token.NEQ {
			f.compare(n.X, n.Y)
			f.compare(n.Y, n.X)
		}
	case *ast.SwitchStmt:
		f.visitSwitch(n)
	case *ast.CallExpr:
		f.visitCall(n)
	}
	return true
}

func (f textFunction) assign(target, value ast.Expr) {
	if id, ok := target.(*ast.Ident); ok && id.Name != "_" {
		addOrigins(f.textFlow, f.origins, f.pkg.TypesInfo.ObjectOf(id), f.originsOf(value))
	}
}

// compare handles a test for equality. Only one with a constant counts, because two texts are compared to detect a change.
func (f textFunction) compare(text, other ast.Expr) {
	if f.pkg.TypesInfo.Types[other].Value != nil && f.isPattern(other) {
		f.match(text, text, "")
	}
}

func (f textFunction) visitSwitch(s *ast.SwitchStmt) {
	if s.Tag == nil {
		return
	}
	for _, clause := range s.Body.List {
		for _, value := range clause.(*ast.CaseClause).List {
			f.compare(s.Tag, value)
		}
	}
}

func (f textFunction) visitCall(call *ast.CallExpr) {
	fn := f.callee(call)
	hasOrigin := func(arg ast.Expr) bool { return f.originsOf(arg) != 0 }
	if fn == nil || !slices.ContainsFunc(call.Args, hasOrigin) {
		return
	}
	name := fn.FullName()
	switch {
	case stringMatchers.MatchString(name) && f.isPattern(call.Args[1]), patternMatchers.MatchString(name):
		f.match(call, call.Args[0], "")
	case strings.HasPrefix(name, "strings.Cut") && f.constantOf(call.Args[1]) == ": ": // splits a wrapped error
		f.match(call, call.Args[0], "")
	}
	for i, arg := range call.Args {
		if f.matched[name]&parameterOrigin(i) != 0 {
			f.match(call, arg, f.sites[name])
		}
		if literal, ok := arg.(*ast.FuncLit); ok && fn.Pkg().Path() == "slices" { // it receives the slice's elements
			for _, param := range literal.Type.Params.List {
				for _, id := range param.Names {
					f.assign(id, call.Args[0])
				}
			}
		}
	}
}

// isPattern reports whether e can be more than white space and punctuation, which only lay out text.
func (f textFunction) isPattern(e ast.Expr) bool {
	isWord := func(r rune) bool { return unicode.IsLetter(r) || unicode.IsDigit(r) }
	return f.pkg.TypesInfo.Types[e].Value == nil || strings.ContainsFunc(f.constantOf(e), isWord)
}

// constantOf returns the value of a constant string, or "" for any other expression.
func (f textFunction) constantOf(e ast.Expr) string {
	value := f.pkg.TypesInfo.Types[e].Value
	if value == nil || value.Kind() != constant.String {
		return ""
	}
	return constant.StringVal(value)
}

// match records that the code at n matches on text. site is the position of the match if n only calls it.
func (f textFunction) match(n ast.Node, text ast.Expr, site string) {
	origins := f.originsOf(text)
	at := f.pkg.Fset.Position(n.Pos())
	if origins == 0 || f.permitted[at.Line] || f.permitted[f.pkg.Fset.Position(f.decl.Pos()).Line] {
		return
	}
	site = cmp.Or(site, f.pkg.module.position(at.Filename, at.Line))
	if origins != humanText && f.sites[f.name] == "" {
		f.sites[f.name] = site
	}
	addOrigins(f.textFlow, f.matched, f.name, origins)
	if origins&humanText != 0 {
		f.pkg.report(n.Pos(), "%s is matched at %s, but is text for people: test a code or a typed error, or move the match to %s or %s",
			types.ExprString(text), site, legacyTextFile, foreignTextFile)
	}
}

// callee returns the function or method that is called, or nil for a conversion or a function value.
func (f textFunction) callee(call *ast.CallExpr) *types.Func {
	id, _ := call.Fun.(*ast.Ident)
	if selector, ok := call.Fun.(*ast.SelectorExpr); ok {
		id = selector.Sel
	}
	fn, _ := f.pkg.TypesInfo.Uses[id].(*types.Func)
	return fn
}

func (f textFunction) originsOf(e ast.Expr) textOrigins {
	if !holdsString(f.pkg.TypesInfo.TypeOf(e)) {
		return 0
	}
	switch e := ast.Unparen(e).(type) {
	case *ast.Ident:
		return f.origins[f.pkg.TypesInfo.ObjectOf(e)]
	case *ast.SelectorExpr:
		if f.isTextField(e) {
			return humanText
		}
	case *ast.BinaryExpr:
		return f.originsOf(e.X) | f.originsOf(e.Y)
	case *ast.IndexExpr:
		return f.originsOf(e.X)
	case *ast.SliceExpr:
		return f.originsOf(e.X)
	case *ast.CallExpr:
		return f.originsOfCall(e)
	}
	return 0
}

func (f textFunction) originsOfCall(call *ast.CallExpr) (origins textOrigins) {
	fn := f.callee(call)
	if fn == nil {
		return 0
	}
	isErrorText := fn.Name() == "Error" && fn.Signature().Recv() != nil
	if isErrorText || strings.HasSuffix(fn.FullName(), "/mail.Reply).String") {
		return humanText
	}
	results := f.results[fn.FullName()]
	if stringTransformers.MatchString(fn.FullName()) {
		results = ^humanText
	}
	for i, arg := range call.Args {
		if results&parameterOrigin(i) != 0 {
			origins |= f.originsOf(arg)
		}
	}
	return origins | results&humanText
}

// isTextField reports whether e selects a field of this module that holds text for people.
func (f textFunction) isTextField(e *ast.SelectorExpr) bool {
	selection := f.pkg.TypesInfo.Selections[e]
	if selection == nil || selection.Kind() != types.FieldVal {
		return false
	}
	if _, isOwn := f.pkg.module.relative(selection.Obj().Pkg().Path()); !isOwn {
		return false
	}
	owner := selection.Recv()
	for _, i := range selection.Index()[:len(selection.Index())-1] { // the embedded structs
		owner = dereference(owner).Underlying().(*types.Struct).Field(i).Type()
	}
	name := types.TypeString(dereference(owner), (*types.Package).Name) + "." + e.Sel.Name
	return textFields.MatchString(name) && !f.pkg.module.allows("keywordFields", keywordFields, name)
}

func dereference(t types.Type) types.Type {
	if pointer, ok := t.Underlying().(*types.Pointer); ok {
		return pointer.Elem()
	}
	return types.Unalias(t)
}

// holdsString reports whether t is string, or a slice, iterator or tuple that starts with it. A defined string type is a
// code or a name.
func holdsString(t types.Type) bool {
	switch t := t.(type) {
	case *types.Basic:
		return t.Kind() == types.String
	case *types.Slice:
		return holdsString(t.Elem())
	case *types.Tuple:
		return t.Len() > 0 && holdsString(t.At(0).Type())
	case *types.Named:
		return t.String() == "iter.Seq[string]"
	}
	return false
}
