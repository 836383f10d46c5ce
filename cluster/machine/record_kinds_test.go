package machine

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"bsmtpd/internal/record"
)

// sampleKey returns a key of a kind that belongs to account anna, if it has an owner field.
func sampleKey(k *record.Kind) []byte {
	return []byte(k.Prefix + strings.NewReplacer("<login>", "anna", "<queue>", "account/anna").Replace(k.Layout))
}

func TestRecordKindsAreCompleteAndDistinct(t *testing.T) {
	for _, k := range RecordKinds {
		if err := k.Check(); err != nil {
			t.Error(err)
		}
		key := sampleKey(k)
		if RecordKinds.Find(key) != k || k.Since > ProtocolVersion {
			t.Errorf("kind %q has the keys of another, or an unknown protocol version", k.Prefix+k.Layout)
		}
		if IsExpendable(key) != (k.Damage.DroppedAs != "") || HistoryKeys().Contains(key) && k.Damage.Action != record.DropOnAnyNode {
			t.Errorf("kind %q is not dropped as it declares; give it a prefix outside those of the expendable kinds", k.Prefix+k.Layout)
		}
	}
}

// These decisions determine what a log entry changes. With -update, the test adds new kinds to the file.
func TestReplicatedDecisionsAreStable(t *testing.T) {
	const file = "testdata/record_kinds.txt"
	var declared []string
	for _, k := range RecordKinds {
		line := fmt.Sprintf("%q", k.Prefix+k.Infix())
		if k.Removal == record.Deleted {
			line += fmt.Sprintf(" deleted-since-%d", k.Since)
		}
		line += map[record.Move]string{record.Frozen: " frozen", record.FrozenExceptMail: " frozen-except-mail", record.FrozenExceptAudit: " frozen-except-audit"}[k.Move]
		declared = append(declared, line+"\n")
	}
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	recorded := slices.Collect(strings.Lines(string(text)))
	if *update {
		recorded = slices.Compact(slices.Sorted(slices.Values(slices.Concat(recorded, declared))))
		if err := os.WriteFile(file, []byte(strings.Join(recorded, "")), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	for _, line := range recorded {
		if !slices.Contains(declared, line) {
			t.Errorf("this declaration has changed, so older logs would replay differently: %s", line)
		}
	}
	for _, line := range declared {
		if !slices.Contains(recorded, line) {
			t.Errorf("%s lacks this declaration; run the test with -update: %s", file, line)
		}
	}
}

// The simulations check the keys that they write. This test also finds the prefixes that no simulation uses.
func TestEveryKeyPrefixIsDeclared(t *testing.T) {
	notKeys := []string{"out/", "oidc/"} // parts of names
	for prefix, file := range keyPrefixes(t) {
		if !slices.Contains(notKeys, prefix) && !slices.ContainsFunc(RecordKinds, func(k *record.Kind) bool { return strings.HasPrefix(k.Prefix, prefix) }) {
			t.Errorf("%s has the key prefix %q; declare it in record_kinds.go, and list the package in cluster/schema", file, prefix)
		}
	}
}

// keyPrefixes returns the strings that look like key prefixes and are declared in the packages that use the state
// store, each with its file.
func keyPrefixes(t *testing.T) map[string]string {
	looksLikePrefix, found := regexp.MustCompile(`^[A-Za-z0-9]{1,4}/[a-z/]*$`), map[string]string{}
	usesStore, files := map[string]bool{}, map[string][]byte{}
	for _, root := range []string{"account", "cluster", "delivery", "filter", "quota", "server", "spool"} {
		err := filepath.WalkDir(filepath.Join("../..", root), func(path string, _ fs.DirEntry, err error) error {
			if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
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
