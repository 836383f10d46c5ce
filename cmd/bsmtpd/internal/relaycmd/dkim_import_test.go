package relaycmd

import "testing"

func TestParseKeyTableLine(t *testing.T) {
	for line, want := range map[string]keyImport{
		"k A.example:mail:/keys/a.private":        {domain: "a.example", selector: "mail", file: "/keys/a.private"},
		"k\t a.example:mail:./a b.key  # comment": {domain: "a.example", selector: "mail", file: "/old/a b.key"},
		"k a.example:mail:MIIEow==":               {domain: "a.example", selector: "mail", inline: "MIIEow=="},
		"k %:mail:/keys/%.private":                {},
		"*@a.example k":                           {},
		"k a.example::/keys/a.private":            {},
		"k":                                       {},
	} {
		if got, err := parseKeyTableLine(line, "/old"); got != want || (err != nil) != (want == keyImport{}) {
			t.Errorf("%q: got %+v, %v; want %+v", line, got, err, want)
		}
	}
}

func FuzzParseKeyTableLine(f *testing.F) {
	f.Add("k a.example:mail:/keys/a.private")
	f.Fuzz(func(t *testing.T, line string) {
		key, err := parseKeyTableLine(line, "/old")
		if err == nil && (key.domain == "" || key.selector == "" || (key.file == "") == (key.inline == "")) {
			t.Errorf("%q: incomplete result %+v", line, key)
		}
	})
}
