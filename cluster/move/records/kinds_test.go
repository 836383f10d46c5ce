package records

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// notMoved lists the key prefixes that are not in the table of kinds, by the reason.
var notMoved = map[string]string{
	"rebuilt at the destination from the records that move": `
		D/ a/ an/ l/ Ra/ Rv/ accK/ accR/ Pc/ Pd/ s/ i/ e/ ti/ te/ to/ tu/ u/ B/ b/ g/ Hi/ He/ Hm/ Hs/ Hv/`,
	"deleted with the account at the source, and named in the plan": `
		Py/ P/ Ds/ Dx/ mirr/ mirs/ mirc/ mirx/`,
	"kept by the source after the account is gone": `
		o/ tr/ br/ Ar/ Hg/ mird/ miru/ rule/t`,
	"belongs to the cluster": `
		0/ n/ own/ w/ xe/ p/ An/ z/ C/ Pp/ RK/ Rd/ Rn/ accX/ evtA/ fk/ rule/ O`,
	"describes a move": `
		Am/ Av/ M Ti/ Tb/`,
	"part of a name, not of a key": `
		out/ oidc/`,
}

// TestEveryKeyPrefixMovesOrStays fails for a new key prefix until it is added to kinds or to notMoved.
func TestEveryKeyPrefixMovesOrStays(t *testing.T) {
	known := map[string]bool{}
	for _, k := range kinds() {
		prefix, _, _ := strings.Cut(k.pattern, "*")
		first, _, _ := strings.Cut(prefix, "/")
		known[prefix], known[first+"/"] = true, true
	}
	for _, list := range notMoved {
		for _, prefix := range strings.Fields(list) {
			known[prefix] = true
		}
	}
	found := keyPrefixes(t)
	for prefix, file := range found {
		// These prefixes stand for all keys that start with them.
		if !known[prefix] && !regexp.MustCompile(`^(0/|n/|own/|w/|fk/|O|M)`).MatchString(prefix) {
			t.Errorf("%s declares the key prefix %q; if its records belong to an account, add it to kinds, and otherwise to notMoved", file, prefix)
		}
	}
	for _, k := range kinds() {
		prefix, _, _ := strings.Cut(k.pattern, "*")
		if first, _, _ := strings.Cut(prefix, "/"); found[prefix] == "" && found[first+"/"] == "" {
			t.Errorf("no other package declares the key prefix of kind %q", k.pattern)
		}
	}
}

// keyPrefixes returns the strings that look like key prefixes and are declared in the packages that use the state
// store, each with its file. It skips this package.
func keyPrefixes(t *testing.T) map[string]string {
	looksLikePrefix, found := regexp.MustCompile(`^[A-Za-z0-9]{1,4}/[a-z/]*$`), map[string]string{}
	usesStore, files := map[string]bool{}, map[string][]byte{}
	for _, root := range []string{"account", "cluster", "delivery", "filter", "quota", "server", "spool"} {
		err := filepath.WalkDir(filepath.Join("../../..", root), func(path string, _ fs.DirEntry, err error) error {
			if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") || strings.Contains(path, "transfer/records") {
				return err
			}
			files[path], err = os.ReadFile(path)
			if strings.Contains(string(files[path]), `"bsmtpd/internal/kv"`) {
				usesStore[filepath.Dir(path)] = true
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	for path, source := range files {
		if !usesStore[filepath.Dir(path)] {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, source, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for _, decl := range file.Decls {
			if d, ok := decl.(*ast.GenDecl); !ok || d.Tok == token.IMPORT {
				continue
			}
			ast.Inspect(decl, func(n ast.Node) bool {
				if lit, ok := n.(*ast.BasicLit); ok && lit.Kind == token.STRING {
					if s, _ := strconv.Unquote(lit.Value); looksLikePrefix.MatchString(s) {
						found[s] = path
					}
				}
				return true
			})
		}
	}
	return found
}
