package inbox

import (
	"regexp"
	"strings"
	"testing"
)

func TestACodeWorksAsPeopleTypeIt(t *testing.T) {
	const code = "7k3m-x9q0-2hvw-b8t1-5cfr"
	for _, typed := range []string{"7K3M X9QO 2HVW B8TI 5CFR", " 7k3mx9qo2hvwb8tl5cfr.\n", "7k3m\u2013x9q0\u20132hvw\u2013b8t1\u200b5cfr)"} {
		if DigestOf(typed) != DigestOf(code) {
			t.Errorf("%q is not the code %s", typed, code)
		}
	}
	for _, other := range []string{"", code[1:], code + "0", strings.Replace(code, "7", "8", 1)} {
		if DigestOf(other) == DigestOf(code) {
			t.Errorf("%q is taken for the code %s", other, code)
		}
	}
}

func FuzzCode(f *testing.F) {
	f.Add("secret")
	form := regexp.MustCompile(`^([0-9a-hjkmnp-tv-z]{4}-){4}[0-9a-hjkmnp-tv-z]{4}$`)
	f.Fuzz(func(t *testing.T, secret string) {
		code := NewCode(secret)
		if !form.MatchString(code) || DigestOf(strings.ToUpper(code)) != DigestOf(code) {
			t.Errorf("the code for %q is %q", secret, code)
		}
		if DigestOf(NewCode(secret+"x")) == DigestOf(code) {
			t.Errorf("two secrets have the code %q", code)
		}
		if DigestOf(secret+" -") != DigestOf(secret) {
			t.Errorf("separators change the digest of %q", secret)
		}
	})
}
