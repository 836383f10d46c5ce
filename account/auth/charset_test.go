package auth

import (
	"crypto/sha1"
	"encoding/base64"
	"testing"

	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/unicode/norm"

	"bsmtpd/account/auth/pwhash"
)

// A phone, Outlook and a Mac send different bytes for the same typed password.
func TestAPasswordWithAccentsIsRightInEveryProgram(t *testing.T) {
	const password = "Zürich, 5 € für Café"
	toWindows1252 := func(s string) string {
		s, err := charmap.Windows1252.NewEncoder().String(s)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	f := newFixture(t)
	hash := func(text string) pwhash.Hash {
		h, err := f.auth.HashPassword(t.Context(), text, false, false)
		if err != nil {
			t.Fatal(err)
		}
		return h
	}
	sha := func(text string) pwhash.Hash {
		sum := sha1.Sum([]byte(text))
		return pwhash.Hash("{SHA}" + base64.StdEncoding.EncodeToString(sum[:]))
	}
	programs := map[string]string{"a telephone": password, "a Mac": norm.NFD.String(password), "an old Outlook": toWindows1252(password)}
	wantAccepted := func(name string, h pwhash.Hash, input string) {
		t.Helper()
		f.putSecret("jansen", h, "")
		for range 2 { // the first login rehashes an imported hash
			if _, err := f.auth.checkLogin(t.Context(), "jansen", input, customerAddr); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
	}
	stored := hash(norm.NFD.String(password))
	for program, input := range programs {
		wantAccepted("with "+program, stored, input)
	}
	wantAccepted("brought from old Windows", sha(toWindows1252(password)), password)
	wantAccepted("brought from a new system", sha(password), toWindows1252(password))
	if _, err := f.auth.checkLogin(t.Context(), "jansen", "Zurich, 5 E fur Cafe", customerAddr); err == nil {
		t.Error("a password without its accents is right")
	}
}
