package fault

import (
	"go/ast"
	"go/parser"
	"go/token"
	"strconv"
	"strings"
	"testing"
)

// The tests for translations iterate over Causes, so it must not omit a constant.
func TestEveryDeclaredCauseIsListed(t *testing.T) {
	file, err := parser.ParseFile(token.NewFileSet(), "fault.go", nil, 0)
	if err != nil {
		t.Fatal(err)
	}
	names := map[string]bool{}
	for _, decl := range file.Decls {
		block, ok := decl.(*ast.GenDecl)
		if !ok || block.Tok != token.CONST {
			continue
		}
		for _, spec := range block.Specs {
			v := spec.(*ast.ValueSpec)
			if typ, _ := v.Type.(*ast.Ident); typ == nil || typ.Name != "Cause" || v.Names[0].Name == "None" {
				continue
			}
			n, _ := strconv.Atoi(v.Values[0].(*ast.BasicLit).Value)
			name := Cause(n).String()
			if name == "" || names[name] {
				t.Errorf("%s has no name of its own in causes", v.Names[0])
			}
			names[name] = true
		}
	}
	if len(names) != len(Causes()) {
		t.Errorf("%d causes are declared, and %d are listed", len(names), len(Causes()))
	}
}

func TestLocalAndUnknownCausesPermitNoExpiry(t *testing.T) {
	for _, c := range []Cause{None, Bug, Stalled, Queue, Body, ObjectStore, ObjectDamaged, 200} {
		if c.PermitsExpiry() {
			t.Errorf("cause %d permits expiry", c)
		}
	}
}

func TestLegacyInfo(t *testing.T) {
	const remote, banner = "192.0.2.1:25", "go\naway"
	for reason, want := range map[string]Info{
		"":                  {Cause: Other},
		"250 2.0.0 timeout": {Cause: Other, ReplyClass: 2},
		"554 5.7.1 go away": {Cause: Banner, ReplyClass: 5},
		"550 5.7.1 refused": {Cause: Other, ReplyClass: 5},
		"internal error":    {Cause: Bug},
		"the push session moved nothing for 5m0s and was terminated":                 {Cause: Stalled},
		"the message cannot be read from the spool: the object store is unavailable": {Cause: ObjectStore},
		"451 4.3.0 the message cannot be read from the spool: EOF":                   {Cause: Other, ReplyClass: 4},
		"535 5.7.8 login refused: no":                                                {Cause: LoginRefused, ReplyClass: 5},
		"connect to 192.0.2.1:25: connection refused":                                {Cause: Closed},
		"connect to 192.0.2.1:25: no route to host":                                  {Cause: Unreachable},
		"host a.example: DNS: connection refused":                                    {Cause: DNS},
		"timed out; fallback route: TLS: failed to verify certificate":               {Cause: Other, TimedOut: true, Fallback: Unverified},
	} {
		if got := LegacyInfo(reason, remote, banner); got != want {
			t.Errorf("%q: got %#v, want %#v", reason, got, want)
		}
	}
}

// Replicas must agree with release 1.1.0 about which texts keep mail from expiring.
func FuzzLegacyInfo(f *testing.F) {
	local := []string{"internal error", "the push session moved nothing", "the queue cannot be read", "the message cannot be read from the spool"}
	for _, text := range append(local, "42", "421-busy") {
		f.Add(text, "busy")
	}
	f.Fuzz(func(t *testing.T, reason, banner string) {
		isLocal := false
		for _, prefix := range local {
			isLocal = isLocal || strings.HasPrefix(reason, prefix)
		}
		if got := LegacyInfo(reason, "", banner).Cause; got.PermitsExpiry() == isLocal {
			t.Errorf("%q has the cause %q", reason, got)
		}
	})
}
