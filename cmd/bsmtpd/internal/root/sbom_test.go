package root

import (
	"encoding/json"
	"runtime/debug"
	"slices"
	"testing"
)

func TestSBOMListsTheLinkedModules(t *testing.T) {
	data, err := renderSBOM(&debug.BuildInfo{GoVersion: "go1.26.1 X:boringcrypto", Deps: []*debug.Module{
		{Path: "example.com/a", Version: "v2.0.0+incompatible", Sum: "h1:a"},
		{Path: "example.com/b", Version: "v1.0.0", Replace: &debug.Module{Path: "example.com/fork", Version: "v1.0.1", Sum: "h1:b"}},
	}}, "1.0.0+abc")
	var doc struct {
		BOMFormat  string
		Metadata   struct{ Component struct{ Version string } }
		Components []struct{ PURL string }
	}
	if err != nil || json.Unmarshal(data, &doc) != nil || doc.BOMFormat != "CycloneDX" || doc.Metadata.Component.Version != "1.0.0+abc" {
		t.Fatalf("%v\n%s", err, data)
	}
	var got []string
	for _, c := range doc.Components {
		got = append(got, c.PURL)
	}
	want := []string{"pkg:golang/stdlib@1.26.1", "pkg:golang/example.com/a@v2.0.0%2Bincompatible", "pkg:golang/example.com/fork@v1.0.1"}
	if !slices.Equal(got, want) {
		t.Errorf("components %q, want %q", got, want)
	}
}
