package manual

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// reply is a reply that refuses something, as it stands in the code: its code, and the longest
// piece of its words that is always the same.
type reply struct{ code, text, pos string }

// repliesInSource gives those that a sender's server can get. Mistakes in the protocol itself (50x) are
// for who writes such a server, and left out.
func repliesInSource(t *testing.T) []reply {
	t.Helper()
	var all []reply
	for _, dir := range []string{"server/smtpd", "server/smtpd/strict", "filter", "filter/policy", "filter/scanner"} {
		files, err := filepath.Glob(filepath.Join(root, dir, "*.go"))
		if err != nil || len(files) == 0 {
			t.Fatalf("%s has no code: %v", dir, err)
		}
		for _, name := range files {
			if strings.HasSuffix(name, "_test.go") {
				continue
			}
			fset := token.NewFileSet()
			file, err := parser.ParseFile(fset, name, nil, 0)
			if err != nil {
				t.Fatal(err)
			}
			ast.Inspect(file, func(n ast.Node) bool {
				if r, ok := parseReply(n); ok && r.code >= "400" && (r.code < "500" || r.code >= "550") {
					r.pos = fset.Position(n.Pos()).String()
					all = append(all, r)
				}
				return true
			})
		}
	}
	return all
}

// parseReply reads reject(reason, 450, status, text) and its like, and mail.Reply{Code: 450, …}.
func parseReply(n ast.Node) (r reply, ok bool) {
	var parts []ast.Expr
	switch n := n.(type) {
	case *ast.CallExpr:
		if f, matched := n.Fun.(*ast.Ident); !matched || !slices.Contains([]string{"reject", "rejectAndClose", "newFault", "syntaxError"}, f.Name) {
			return r, false
		}
		parts = n.Args
	case *ast.CompositeLit:
		if typ, matched := n.Type.(*ast.SelectorExpr); !matched || typ.Sel.Name != "Reply" {
			return r, false
		}
		for _, e := range n.Elts {
			if kv, matched := e.(*ast.KeyValueExpr); matched {
				parts = append(parts, kv.Value)
			}
		}
	}
	for _, p := range parts {
		ast.Inspect(p, func(n ast.Node) bool {
			lit, matched := n.(*ast.BasicLit)
			switch {
			case matched && lit.Kind == token.INT && r.code == "" && len(lit.Value) == 3:
				r.code = lit.Value
			case matched && lit.Kind == token.STRING && r.code != "":
				text, _ := strconv.Unquote(lit.Value)
				for _, piece := range regexp.MustCompile(`%[a-z]|<>`).Split(text, -1) {
					if piece = strings.Trim(piece, " <>:,"); len(piece) > len(r.text) {
						r.text = piece
					}
				}
			}
			return true
		})
	}
	return r, r.code != "" && r.text != ""
}

// TestEachReplyIsExplained holds the tables of replies in the documents to the code, both ways.
func TestEachReplyIsExplained(t *testing.T) {
	text := readFile(t, "doc/reference/smtp-replies.md")
	all := repliesInSource(t)
	rows := regexp.MustCompile("(?m)^\\| `([45][0-9][0-9])(?: [0-9.]+)?` ([^| ].*?) \\|.*$").FindAllStringSubmatch(text, -1)
	explains := func(row []string, r reply) bool { return row[1] == r.code && strings.Contains(row[2], r.text) }
	for _, r := range all {
		if !slices.ContainsFunc(rows, func(row []string) bool { return explains(row, r) }) {
			t.Errorf("%s: no row in doc/reference/smtp-replies.md says what to do about %s %q", r.pos, r.code, r.text)
		}
	}
	for _, row := range rows {
		if !slices.ContainsFunc(all, func(r reply) bool { return explains(row, r) }) {
			t.Errorf("doc/reference/smtp-replies.md explains %s %q, which the server never sends", row[1], row[2])
		}
	}
}
