package portal

import (
	"io/fs"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"bsmtpd/internal/i18n"
)

var placeholderPattern = regexp.MustCompile(`\{[a-z]+\}`)

// The English and Dutch catalogs must have the same keys and placeholders.
func TestCatalogsHaveSameKeysAndPlaceholders(t *testing.T) {
	en, nl := i18n.Parse(englishCatalog), i18n.Parse(dutchCatalog)
	if a, b := slices.Sorted(maps.Keys(en)), slices.Sorted(maps.Keys(nl)); !slices.Equal(a, b) {
		t.Fatalf("English has %q\nDutch has %q", strings.Join(a, " "), strings.Join(b, " "))
	}
	for name := range en {
		a, b := placeholderPattern.FindAllString(en[name], -1), placeholderPattern.FindAllString(nl[name], -1)
		slices.Sort(a)
		slices.Sort(b)
		if !slices.Equal(slices.Compact(a), slices.Compact(b)) {
			t.Errorf("%s: %q and %q", name, en[name], nl[name])
		}
	}
}

// If two files defined the same template block, the one parsed last would silently apply to all pages.
func TestEachBlockIsDefinedOnce(t *testing.T) {
	define := regexp.MustCompile(`{{define "([^"]+)"`)
	definedIn := map[string]string{}
	files, err := fs.Glob(templateFS, "pages/*.html")
	if err != nil || len(files) == 0 {
		t.Fatal("no blocks", err)
	}
	for _, name := range files {
		text, err := templateFS.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range define.FindAllStringSubmatch(string(text), -1) {
			if other := definedIn[m[1]]; other != "" && m[1] != "main" {
				t.Errorf("%s and %s both define %q", other, name, m[1])
			}
			definedIn[m[1]] = name
		}
		if page := name != "pages/layout.html" && !strings.HasPrefix(name, "pages/blocks"); page != (definedIn["main"] == name) {
			t.Errorf("%s: each page defines main, and nothing else does", name)
		}
	}
}

// Browsers and password managers autofill forms that resemble a login. An operator could thus unknowingly give
// another user the operator's own password. A password field must therefore be required, have an explicit
// autocomplete attribute, and be in a form that changes nothing else.
func TestPasswordFormsAreSafeFromAutofill(t *testing.T) {
	files, err := fs.Glob(templateFS, "pages/*.html")
	if err != nil || len(files) == 0 {
		t.Fatal("no pages", err)
	}
	form, field := regexp.MustCompile(`(?s)<form.*?</form>`), regexp.MustCompile(`<(?:input|select|textarea) [^>]*>`)
	seen := 0
	for _, name := range files {
		text, err := templateFS.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		if strings.Contains(form.ReplaceAllString(string(text), ""), `type="password"`) {
			t.Errorf("%s has a password field outside a form, where it cannot be checked", name)
		}
		for _, f := range form.FindAllString(string(text), -1) {
			others, passwordFields := 0, 0
			for _, in := range field.FindAllString(f, -1) {
				switch {
				case !strings.Contains(in, `type="password"`):
					if !strings.Contains(in, `type="hidden"`) && !strings.Contains(in, `autocomplete="username"`) {
						others++
					}
				case !strings.Contains(in, " required") || !strings.Contains(in, `autocomplete="new-password"`) && !strings.Contains(in, `autocomplete="current-password"`):
					t.Errorf("%s: %s", name, in)
				default:
					passwordFields++
				}
			}
			if seen += passwordFields; passwordFields > 0 && others > 0 {
				t.Errorf("%s: a form with a password changes other things, too: %.120s", name, f)
			}
		}
	}
	if seen < 4 {
		t.Errorf("%d fields were checked", seen)
	}
}
