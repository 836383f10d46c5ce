package manual

import (
	"encoding/csv"
	"encoding/json"
	"errors"
	"fmt"
	"go/format"
	"regexp"
	"strings"
	"testing"
)

var (
	commandInText = regexp.MustCompile(`(?m)^ *(?:\$|sudo|(?:bin/)?bsmtpd|systemctl|curl|make) -*[a-z].*`)
	nginxLine     = regexp.MustCompile(`^\s*(?:\w[^#;]*[;{]\s*|\}\s*)*(?:#.*)?\s*$`)
)

func TestEveryCodeBlockIsChecked(t *testing.T) {
	for _, b := range Code(t, root) {
		if b.Inline {
			continue
		}
		if err := checkBlock(b); err != nil {
			t.Errorf("%s: %v", b.Position(), err)
		}
	}
	otherBlock := regexp.MustCompile("(?m)^[ >]*(?:```|~~~)|^\n(?: {4,}|\t)\\S")
	for name, page := range Pages(t, root) {
		for _, m := range otherBlock.FindAllStringIndex(blank(fence, page), -1) {
			t.Errorf("%s:%d: the tests cannot read this code block; start it with ``` and a language", name, lineAt(page, m[1]))
		}
	}
}

func checkBlock(b Block) (err error) {
	switch {
	case b.Language == "sh":
		return checkPrograms(b)
	case b.Language == "yaml": // node/config loads it
	case b.Language == "php" && b.Page == "doc/howto/roundcube.md": // test/browser runs Roundcube with it
	case b.Page == "doc/howto/customers.md" && strings.HasPrefix(b.Text, "# ~/"): // test/interop runs the mail client with it
	case b.Language == "json":
		return json.Unmarshal([]byte(b.Text), new(any))
	case b.Language == "csv":
		_, err = csv.NewReader(strings.NewReader(b.Text)).ReadAll()
	case b.Language == "go":
		if _, err = format.Source([]byte(b.Text)); err != nil {
			_, err = format.Source([]byte("type fields struct {\n" + b.Text + "}"))
		}
	case b.Language == "nginx":
		return checkNginx(b.Text)
	case b.Language == "text":
		if command := commandInText.FindString(b.Text); command != "" {
			return fmt.Errorf("%q looks like a command; put it in an sh block", command)
		}
	default:
		return fmt.Errorf("no test checks a block with the language %q; use sh, yaml or text, or extend checkBlock", b.Language)
	}
	return err
}

func checkNginx(text string) error {
	for line := range strings.Lines(text) {
		if !nginxLine.MatchString(line) {
			return fmt.Errorf("%q is not an nginx directive", line)
		}
	}
	if strings.Count(text, "{") != strings.Count(text, "}") {
		return errors.New("the braces are not balanced")
	}
	return nil
}
