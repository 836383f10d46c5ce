package finding

import (
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"bsmtpd/internal/i18n"
	"bsmtpd/mail/fault"
)

var placeholder = regexp.MustCompile(`\{@?[^{}]+\}`)

func TestCustomerCatalogsHaveTheSameKeysAndPlaceholders(t *testing.T) {
	en, nl := customers["en"], customers["nl"]
	for _, key := range slices.Concat(slices.Collect(maps.Keys(en)), slices.Collect(maps.Keys(nl))) {
		a, b := placeholder.FindAllString(en[key], -1), placeholder.FindAllString(nl[key], -1)
		slices.Sort(a)
		slices.Sort(b)
		if en[key] == "" || nl[key] == "" || !slices.Equal(a, b) {
			t.Errorf("%s: English has %q, Dutch %q", key, en[key], nl[key])
		}
		if strings.Contains(en[key]+nl[key], "bsmtpd") {
			t.Errorf("%s shows a command to customers", key)
		}
	}
}

func TestReferencesExist(t *testing.T) {
	for _, catalog := range []i18n.Catalog{staff, customers["en"]} {
		for key, text := range catalog {
			for _, p := range placeholder.FindAllString(text, -1) {
				name, isReference := strings.CutPrefix(strings.Trim(p, "{}"), "@")
				if isReference && catalog[name] == "" && catalog[name+"-one"] == "" {
					t.Errorf("%s refers to %s, which does not exist", key, name)
				}
			}
		}
	}
}

// codesInSource returns the findings' codes that the checks spell out, and the keys of the texts that they pass.
func codesInSource(t *testing.T) (codes, keys []string) {
	files, err := filepath.Glob("../d[io]*/*.go")
	if err != nil {
		t.Fatal(err)
	}
	code := regexp.MustCompile(`(?:finding\.(?:OK|Warn|Bad|Skipped)\(|finding\.New\([^,]+, |` +
		`(?:return|=) wire\.(?:OK|Warn|Bad), |\.warning\(|\.deferred\()"([a-z][^" ]*[^/"])"[,)\n]`)
	key := regexp.MustCompile(`i18n\.T\("([^"]*[^/"])"[,)]`)
	for _, file := range files {
		if name := filepath.Base(file); !regexp.MustCompile(`^(explain|outbound|check|spf|delivery_stop)`).MatchString(name) {
			continue
		}
		source, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range code.FindAllSubmatch(source, -1) {
			codes = append(codes, string(m[1]))
		}
		for _, m := range key.FindAllSubmatch(source, -1) {
			keys = append(keys, string(m[1]))
		}
	}
	return codes, keys
}

func TestEveryCodeIsWordedForStaffAndCustomers(t *testing.T) {
	codes, keys := codesInSource(t)
	if len(codes) < 100 {
		t.Fatalf("found only %d codes", len(codes))
	}
	for _, code := range codes {
		if c := (Renderer{Locale: "en"}).Check(OK(code, "count", 2)); c.Found == "" || c.Says == "" {
			t.Errorf("%s: %+v", code, c)
		}
	}
	for _, key := range keys {
		text := i18n.T(key, "count", 2)
		if staff.Render(text) == "" && customers["en"].Render(text) == "" {
			t.Errorf("no catalog has %s", key)
		}
	}
}

func TestEveryFaultOfARouteHasItsTexts(t *testing.T) {
	for _, c := range fault.Causes() {
		repair := "repair/" + c.String()
		texts := []string{staff[repair], customers["en"][repair], customers["en"]["port25/fault/"+c.String()]}
		if c.NeedsRepair() && slices.Contains(texts, "") {
			t.Errorf("%s has the texts %q", c, texts)
		}
	}
}
