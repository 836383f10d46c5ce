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

// reply is a negative SMTP reply found in the source code: its code, the longest constant part of its text, and its
// source position.
type reply struct{ code, text, pos string }

// repliesInSource returns the negative replies that a sending server can receive. It omits protocol errors (50x),
// which concern only the authors of SMTP clients.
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

// parseReply extracts a reply from a call such as reject(reason, 450, status, text), or from a mail.Reply literal.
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

// Every reply in the code is listed in doc/reference/smtp-replies.md, and every listed reply exists in the code.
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
