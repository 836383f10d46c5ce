package manual

import (
	"strings"
	"testing"
	"testing/fstest"
)

var shellExamples = map[string]string{
	`sudo -u mail env A=1 one "a b" 'c' >file # d`: "one,a b,c",
	"one \\\n  a | xargs -n 1 two":                 "one,a; two,VALUE",
	`while one; do two "x/$y" $(three); done`:      "one; two,x/VALUE,VALUE; three",
	`unshare --net sh -c 'one && two'`:             "sh,-c,one && two; one; two",
}

func TestNestedAndWrappedCommandsAreFound(t *testing.T) {
	for text, want := range shellExamples {
		commands, err := Block{Text: text}.parseShell()
		var found []string
		for _, c := range commands {
			found = append(found, strings.Join(append([]string{c.Program}, c.Args...), ","))
		}
		if got := strings.Join(found, "; "); err != nil || got != want {
			t.Errorf("%s: got %q, %v; want %q", text, got, err, want)
		}
	}
}

func FuzzPage(f *testing.F) {
	for text := range shellExamples {
		f.Add("é `sudo -u`\n## Manual\n| A | [b](doc/howto/tls.md#c) |\n```sh\n" + text + "\n```\n")
	}
	f.Fuzz(func(t *testing.T, page string) {
		for _, b := range append(Blocks(page), spans(page)...) {
			b.parseShell()
		}
		Contents(fstest.MapFS{"README.md": {Data: []byte(page)}})
		for _, l := range Links(page) {
			if !strings.HasPrefix(page[l.Offset-2:], "]("+l.Path) {
				t.Errorf("there is no link to %q at offset %d", l.Path, l.Offset)
			}
		}
	})
}
