package auth

import (
	"crypto/sha1"
	"encoding/base64"
	"testing"

	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/unicode/norm"

	"bsmtpd/account/auth/pwhash"
)

// A customer types the same keys in his telephone, in Outlook and on a Mac, and each sends other octets.
func TestAPasswordWithAccentsIsRightInEveryProgram(t *testing.T) {
	const password = "Zürich, 5 € für Café"
	latin := func(s string) string {
		s, err := charmap.Windows1252.NewEncoder().String(s)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	w := newWorld(t)
	kept := func(text string) pwhash.Hash {
		h, err := w.desk.Keep(t.Context(), text, false, false)
		if err != nil {
			t.Fatal(err)
		}
		return h
	}
	sha := func(text string) pwhash.Hash {
		sum := sha1.Sum([]byte(text))
		return pwhash.Hash("{SHA}" + base64.StdEncoding.EncodeToString(sum[:]))
	}
	programs := map[string]string{"a telephone": password, "a Mac": norm.NFD.String(password), "an old Outlook": latin(password)}
	right := func(name string, h pwhash.Hash, typed string) {
		t.Helper()
		w.keep("jansen", h, "")
		for range 2 { // a hash of another system becomes ours with the first
			if _, err := w.desk.ask(t.Context(), "jansen", typed, home1); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
	}
	set := kept(norm.NFD.String(password))
	for program, typed := range programs {
		right("with "+program, set, typed)
	}
	right("brought from old Windows", sha(latin(password)), password)
	right("brought from a new system", sha(password), latin(password))
	if _, err := w.desk.ask(t.Context(), "jansen", "Zurich, 5 E fur Cafe", home1); err == nil {
		t.Error("a password without its accents is right")
	}
}
