package policy

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "write the settings into doc/reference/filter-settings.md")

// TestSettingsAreDocumented checks that the table in doc/reference/filter-settings.md matches AllSettings.
func TestSettingsAreDocumented(t *testing.T) {
	const file, startMarker, endMarker = "../../doc/reference/filter-settings.md", "-update\" -->\n", "<!-- end of settings -->"
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	before, rest, ok := strings.Cut(string(text), startMarker)
	got, after, ended := strings.Cut(rest, endMarker)
	if !ok || !ended {
		t.Fatalf("%s has no place for the settings", file)
	}
	want, group := "", Group("")
	for _, s := range AllSettings() {
		if s.Group != group {
			group = s.Group
			want += fmt.Sprintf("\n**%s**\n\n| Key | Values | Default | Description |\n| --- | --- | --- | --- |\n", group)
		}
		values := "`" + strings.Join(s.Values, "`, `") + "`"
		if len(s.Values) == 0 {
			values = map[bool]string{true: "number", false: "text"}[s.Default != ""]
		}
		want += fmt.Sprintf("| `%s` | %s | %s | %s |\n", s.Key, values, cmp.Or(s.Default, "none"), s.Description)
	}
	if want += "\n"; got == want {
		return
	}
	if !*update {
		t.Fatalf("%s contains\n%s\nbut the settings are\n%s\ngo test ./filter/policy -update writes them", file, got, want)
	}
	if err := os.WriteFile(file, []byte(before+startMarker+want+endMarker+after), 0o644); err != nil {
		t.Fatal(err)
	}
}
