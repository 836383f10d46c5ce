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

// said is a reply that refuses something, as it stands in the code: its code, and the longest
// piece of its words that is always the same.
type said struct{ code, words, at string }

// replies gives those that a sender's server can get. Mistakes in the protocol itself (50x) are
// for who writes such a server, and left out.
func replies(t *testing.T) []said {
	t.Helper()
	var all []said
	for _, folder := range []string{"server/smtpd", "server/smtpd/strict", "filter", "filter/policy", "filter/scanner"} {
		files, err := filepath.Glob(filepath.Join(root, folder, "*.go"))
		if err != nil || len(files) == 0 {
			t.Fatalf("%s has no code: %v", folder, err)
		}
		for _, name := range files {
			if strings.HasSuffix(name, "_test.go") {
				continue
			}
			set := token.NewFileSet()
			file, err := parser.ParseFile(set, name, nil, 0)
			if err != nil {
				t.Fatal(err)
			}
			ast.Inspect(file, func(n ast.Node) bool {
				if s, ok := replyIn(n); ok && s.code >= "400" && (s.code < "500" || s.code >= "550") {
					s.at = set.Position(n.Pos()).String()
					all = append(all, s)
				}
				return true
			})
		}
	}
	return all
}

// replyIn reads refuse(reason, 450, status, text) and its like, and mail.Reply{Code: 450, …}.
func replyIn(n ast.Node) (s said, ok bool) {
	var parts []ast.Expr
	switch n := n.(type) {
	case *ast.CallExpr:
		if f, is := n.Fun.(*ast.Ident); !is || !slices.Contains([]string{"refuse", "hangUp", "fault", "syntax"}, f.Name) {
			return s, false
		}
		parts = n.Args
	case *ast.CompositeLit:
		if typ, is := n.Type.(*ast.SelectorExpr); !is || typ.Sel.Name != "Reply" {
			return s, false
		}
		for _, e := range n.Elts {
			if kv, is := e.(*ast.KeyValueExpr); is {
				parts = append(parts, kv.Value)
			}
		}
	}
	for _, p := range parts {
		ast.Inspect(p, func(n ast.Node) bool {
			lit, is := n.(*ast.BasicLit)
			switch {
			case is && lit.Kind == token.INT && s.code == "" && len(lit.Value) == 3:
				s.code = lit.Value
			case is && lit.Kind == token.STRING && s.code != "":
				text, _ := strconv.Unquote(lit.Value)
				for _, piece := range regexp.MustCompile(`%[a-z]|<>`).Split(text, -1) {
					if piece = strings.Trim(piece, " <>:,"); len(piece) > len(s.words) {
						s.words = piece
					}
				}
			}
			return true
		})
	}
	return s, s.code != "" && s.words != ""
}

// TestEachReplyIsExplained holds the tables of replies in the documents to the code, both ways.
func TestEachReplyIsExplained(t *testing.T) {
	text := read(t, "doc/reference/smtp-replies.md")
	all := replies(t)
	rows := regexp.MustCompile("(?m)^\\| `([45][0-9][0-9])(?: [0-9.]+)?` ([^| ].*?) \\|.*$").FindAllStringSubmatch(text, -1)
	explains := func(row []string, s said) bool { return row[1] == s.code && strings.Contains(row[2], s.words) }
	for _, s := range all {
		if !slices.ContainsFunc(rows, func(row []string) bool { return explains(row, s) }) {
			t.Errorf("%s: no row in doc/reference/smtp-replies.md says what to do about %s %q", s.at, s.code, s.words)
		}
	}
	for _, row := range rows {
		if !slices.ContainsFunc(all, func(s said) bool { return explains(row, s) }) {
			t.Errorf("doc/reference/smtp-replies.md explains %s %q, which the server never sends", row[1], row[2])
		}
	}
}
