package config

import (
	"fmt"
	"regexp"
	"strings"
)

const docsHeader = "# Configuration reference\n\n<!-- Generated from the code: go test ./node/config -run Docs -update -->\n\n" +
	"Settings come from four sources. Later sources override earlier ones:\n\n" +
	"1. The defaults listed below.\n2. The YAML file given with `--config FILE`.\n" +
	"3. Environment variables.\n4. The flag `--set KEY=VALUE`, for example `--set smtpd.max_message=20MB`.\n\n" +
	"Unknown keys and invalid values are errors, and are all reported together with file name\n" +
	"and line number. Run `bsmtpd check-config` to validate the configuration, and add `--print`\n" +
	"to show the effective values.\n\n" +
	"The file is reloaded when it changes and on SIGHUP. Reloadable keys take effect\n" +
	"immediately, and the others at the next restart. Both kinds of change are logged. If the\n" +
	"file is invalid, the error is logged and the previous configuration stays in effect.\n\n" +
	"| Type | Syntax |\n| --- | --- |\n" +
	"| duration | `30s`, `20m`, `4h`, `5d`, `1h30m` |\n" +
	"| size | `20MiB` or `20M`, `1.5GiB` or `1.5G` (powers of 1024), `50MB` (powers of 1000), `4096` |\n" +
	"| list | `[one, another]` in the file, `one,another` in the environment |\n" +
	"| list of sections | a YAML list of mappings; in the environment `[{key: value}, …]` |\n\n" +
	"To keep a secret in a separate file, use the matching key that ends in `_file`. Secret\n" +
	"files and private keys are rejected if they are world-readable. If the configuration file\n" +
	"itself contains secrets, set its mode to 0640; `bsmtpd status` warns if it is\nworld-readable.\n"

// Docs returns the contents of doc/reference/config.md, which describes every key.
func Docs() string {
	var b strings.Builder
	b.WriteString(docsHeader)
	configSchema().writeDocs(&b)
	return b.String()
}

func (s *schema) writeDocs(b *strings.Builder) {
	for _, sec := range s.sections {
		if sec.path == "" || len(sec.keys) == 0 && sec.doc == "" {
			continue
		}
		depth := 2 + strings.Count(sec.path, ".")
		fmt.Fprintf(b, "\n%s %s\n\n%s\n", strings.Repeat("#", depth), sec.path, linkPages(sec.doc))
		writeKeyTable(b, sec.keys, true)
		for _, k := range sec.keys {
			if k.element == nil {
				continue
			}
			fmt.Fprintf(b, "\nEach item in `%s` has these keys:\n", k.path)
			for _, sub := range k.element.sections {
				writeKeyTable(b, sub.keys, false)
			}
		}
	}
}

func writeKeyTable(b *strings.Builder, keys []*key, withEnv bool) {
	if len(keys) == 0 {
		return
	}
	if withEnv {
		b.WriteString("\n| Key | Type | Default | Reloadable | Environment variable | Description |\n| --- | --- | --- | --- | --- | --- |\n")
	} else {
		b.WriteString("\n| Key | Type | Default | Description |\n| --- | --- | --- | --- |\n")
	}
	for _, k := range keys {
		defaultValue, reloadable, description := defaultText(k), "", linkPages(strings.ReplaceAll(k.doc, "<", `\<`))
		if defaultValue != "" {
			defaultValue = "`" + defaultValue + "`"
		}
		if k.reloadable {
			reloadable = "yes"
		}
		if low, high, hasRange := strings.Cut(k.rangeTag, ".."); hasRange {
			description += " Range: " + low + " to " + high + "."
		}
		if k.secret {
			description += " This secret is never displayed."
		}
		if withEnv {
			fmt.Fprintf(b, "| `%s` | %s | %s | %s | `%s` | %s |\n", k.name(), typeName(k.typ), escapeCell(defaultValue), reloadable, k.env, escapeCell(description))
		} else {
			fmt.Fprintf(b, "| `%s` | %s | %s | %s |\n", k.path, typeName(k.typ), escapeCell(defaultValue), escapeCell(description))
		}
	}
}

var manualPathPattern = regexp.MustCompile(`\bdoc/([a-z0-9/-]+\.md)`)

// linkPages turns the paths of manual pages in text into links relative to doc/reference.
func linkPages(text string) string { return manualPathPattern.ReplaceAllString(text, "[$1](../$1)") }

func escapeCell(s string) string {
	return strings.ReplaceAll(strings.Join(strings.Fields(s), " "), "|", "\\|")
}
