package customer

import (
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"bsmtpd/account/relay"
	"bsmtpd/internal/i18n"
	"bsmtpd/portal/web"
	"bsmtpd/spool"
)

// nonCustomerActions lists the prefixes of audit actions that never appear in an account's audit log.
var nonCustomerActions = []string{"cluster ", "member ", "token ", "rule ", "delivery announce", "delivery withdraw", "next", "person add", "person set", "person remove"}

// auditActionsInSource returns the actions that can appear in the audit log, found by parsing the source of
// cluster/machine.
func auditActionsInSource(t *testing.T) map[string]bool {
	t.Helper()
	out := map[string]bool{}
	for kind := range map[string]bool{"account": true, "domain": true} { // account/directory/audit.go builds these from a noun and a verb
		for _, verb := range []string{"add", "set", "remove"} {
			out[kind+" "+verb] = true
		}
	}
	action := regexp.MustCompile(`^(account|domain|filter|recipients|password|person|factor|passkey|queue|quarantine|message|lists|block|allow|forward|inbox link|relay server|dkim|delivery|cluster|member|token) [a-z]*$`)
	files, err := filepath.Glob("../../cluster/machine/*.go")
	if err != nil || len(files) == 0 {
		t.Fatal("no source", err)
	}
	for _, name := range files {
		if strings.HasSuffix(name, "_test.go") || strings.HasPrefix(filepath.Base(name), "salvage_") { // its strings name records, not actions
			continue
		}
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		tree, err := parser.ParseFile(token.NewFileSet(), name, text, 0)
		if err != nil {
			t.Fatal(err)
		}
		ast.Inspect(tree, func(n ast.Node) bool {
			if lit, ok := n.(*ast.BasicLit); ok && lit.Kind == token.STRING && action.MatchString(strings.Trim(lit.Value, `"`)) {
				out[strings.Trim(lit.Value, `"`)] = true
			}
			return true
		})
	}
	// Expand the actions whose last word comes from another package.
	if !out["queue "] || !out["relay server "] {
		t.Fatalf("the source was not understood: %q", slices.Sorted(maps.Keys(out)))
	}
	delete(out, "queue ")
	delete(out, "relay server ")
	for a := spool.ActHold; a <= spool.ActPurge; a++ {
		out["queue "+a.String()] = true
	}
	for s := relay.Status(0); s.String() != "unknown"; s++ {
		out["relay server "+s.String()] = true
	}
	for _, verb := range []string{"block", "allow"} {
		out[verb+" add"], out[verb+" remove"] = true, true
	}
	return out
}

// An audit action without a catalog text would be shown to customers under its internal name.
func TestEveryAuditActionHasATranslation(t *testing.T) {
	actions := auditActionsInSource(t)
	if len(actions) < 50 {
		t.Errorf("only %d audit actions were found", len(actions))
	}
	for _, lang := range []string{readCatalog(t, web.English), readCatalog(t, web.Dutch)} {
		catalog := i18n.Parse(lang)
		for action := range actions {
			if slices.ContainsFunc(nonCustomerActions, func(prefix string) bool { return strings.HasPrefix(action, prefix) }) {
				continue
			}
			if _, ok := catalog[auditActionKey(action)]; !ok {
				t.Errorf("there is no %s", auditActionKey(action))
			}
		}
	}
}
