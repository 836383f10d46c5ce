package main_test

import (
	"go/ast"
	"slices"
	"strconv"
	"strings"
)

// checkImports reports each import of file that breaks a rule.
func (p *checkedPackage) checkImports(file *ast.File) {
	if p.folder < 0 || isListed(testPackages, p.name) {
		return
	}
	for _, spec := range file.Imports {
		path, _ := strconv.Unquote(spec.Path.Value)
		var reason string
		if name, ok := p.module.relative(path); ok {
			path, reason = name, p.rejectPackage(name)
		} else if isThirdParty(path) {
			reason = p.rejectModule(path)
		} else {
			continue
		}
		if reason == "" {
			reason = p.rejectByLimit(path)
		}
		if reason != "" {
			p.report(spec.Pos(), "%s may not import %s: %s", p.name, path, reason)
		}
	}
}

// rejectPackage returns why p may not import the named package of its own module, or "" if it may.
func (p *checkedPackage) rejectPackage(name string) string {
	if isListed(testPackages, name) {
		return "it is test code"
	}
	if topFolderIndex(name) > p.folder && !isListed(sharedPackages, name) {
		return "its folder comes later in topFolders"
	}
	for _, r := range restrictedPackages {
		if isListed(r.packages, name) && !isListed(r.importers, p.name) {
			return r.reason
		}
	}
	return ""
}

// rejectModule returns why p's folder may not import the third-party path, or "" if it may.
func (p *checkedPackage) rejectModule(path string) string {
	folder := topFolders[p.folder]
	if p.module.allows("commonModules", commonModules, path) || p.module.allows("topFolders "+folder.name, folder.modules, path) {
		return ""
	}
	return "topFolders does not list the module for " + folder.name
}

// rejectByLimit applies the narrower rules for state packages and for the packages in
// importLimits. It returns why p may not import path, or "" if it may.
func (p *checkedPackage) rejectByLimit(path string) string {
	limit, limited := importLimits[p.name]
	switch {
	case p.module.allows("importLimits "+p.name, limit, path):
	case isListed(statePackages, p.name):
		if !isListed(statePackages, path) && !p.module.allows("stateLeaves", stateLeaves, path) {
			return "a state package imports only state packages and stateLeaves"
		}
	case limited:
		return "it is not in the package's importLimits"
	}
	return ""
}

// topFolderIndex returns the row of topFolders that contains the named package, or -1.
func topFolderIndex(name string) int {
	return slices.IndexFunc(topFolders, func(f topFolder) bool { return matchesEntry(f.name+"/...", name) })
}

// isThirdParty reports whether path begins with a domain name.
func isThirdParty(path string) bool {
	first, _, _ := strings.Cut(path, "/")
	return strings.Contains(first, ".")
}

// isListed reports whether an entry of list matches path.
func isListed(list, path string) bool {
	return slices.ContainsFunc(strings.Fields(list), func(entry string) bool { return matchesEntry(entry, path) })
}

// matchesEntry reports whether path matches one list entry. deps_rules_test.go has the syntax.
func matchesEntry(entry, path string) bool {
	base, tree := strings.CutSuffix(entry, "/...")
	return path == base || (tree || isThirdParty(entry)) && strings.HasPrefix(path, base+"/")
}
