package config

import (
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"bsmtpd/internal/metric"
)

const docsHeader = "# Configuration reference\n\n<!-- Generated from the code: go test ./node/config -run Docs -update -->\n\n" +
	"Settings come from four sources. Later sources override earlier ones:\n\n" +
	"1. The defaults listed below.\n2. The YAML file given with `--config FILE`.\n" +
	"3. Environment variables.\n4. The flag `--set KEY=VALUE`, for example `--set smtpd.max_message=20MB`.\n\n" +
	"Unknown keys and invalid values are errors, and are all reported together with file name\n" +
	"and line number. Run `bsmtpd check-config` to validate the configuration, and add `--dump`\n" +
	"to print the effective values.\n\n" +
	"The file is reloaded when it changes and on SIGHUP. Reloadable keys take effect\n" +
	"immediately, and the others at the next restart. Both kinds of change are logged. If the\n" +
	"file is invalid, the error is logged and the previous configuration stays in effect.\n\n" +
	"| Type | Syntax |\n| --- | --- |\n" +
	"| duration | `30s`, `20m`, `4h`, `5d`, `1h30m` |\n" +
	"| size | `20MiB`, `1.5GiB` (powers of 1024), `50MB` (powers of 1000), `4096` |\n" +
	"| list | `[one, another]` in the file, `one,another` in the environment |\n" +
	"| list of sections | a YAML list of mappings; in the environment `[{key: value}, …]` |\n\n" +
	"To keep a secret in a separate file, use the matching key that ends in `_file`. Secret\n" +
	"files and private keys are rejected if they are world-readable. If the configuration file\n" +
	"itself contains secrets, set its mode to 0640; `bsmtpd status` warns if it is\nworld-readable.\n"

// Docs returns the contents of doc/reference/config.md, which describes every key.
func Docs() string {
	var b strings.Builder
	b.WriteString(docsHeader)
	configSchema.writeDocs(&b)
	b.WriteString(renamedSettingsHeader)
	configSchema.writeOldNames(&b)
	b.WriteString(renamedMetricsHeader)
	for _, name := range slices.Sorted(maps.Keys(metric.OldNames)) {
		fmt.Fprintf(&b, "| `%[1]s_%[2]s` | `%[1]s_%[3]s` |\n", metric.Namespace, metric.OldNames[name], name)
	}
	return b.String()
}

const (
	renamedSettingsHeader = "\n## Renamed settings\n\n" +
		"The names of earlier releases keep working, and can be mixed with the current ones. It is an\n" +
		"error only if one source gives both names different values. Messages use the current name.\n\n" +
		"| Old name | Old environment variable | Current name |\n| --- | --- | --- |\n"
	renamedMetricsHeader = "\n## Renamed metrics\n\n" +
		"These metrics are exported under both names, with the same labels, unless\n`api.metrics_legacy_names` is false.\n\n" +
		"| Old name | Current name |\n| --- | --- |\n"
)

// writeOldNames writes a table row for each key whose path has changed.
func (s *schema) writeOldNames(b *strings.Builder) {
	for _, k := range s.keysInOrder() {
		path, env := joinPath(s.list, k.path), ""
		if old := oldPath(path); old != path {
			if s.list == "" {
				env = "`" + envName(old) + "`"
			}
			fmt.Fprintf(b, "| `%s` | %s | `%s` |\n", old, env, path)
		}
		if k.element != nil {
			k.element.writeOldNames(b)
		}
	}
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

// redacted replaces secrets in the output of Dump.
const redacted = "(hidden)"

// Dump returns c as YAML that Load can read, with secrets redacted.
func Dump(c *Config) string {
	n := configSchema.toYAML(reflect.ValueOf(c).Elem())
	out, err := yaml.Marshal(n)
	if err != nil {
		panic("config: cannot encode the loaded settings: " + err.Error())
	}
	return string(out)
}

// toYAML converts the struct v to a YAML mapping.
func (s *schema) toYAML(v reflect.Value) *yaml.Node {
	mappings := map[string]*yaml.Node{}
	for _, sec := range s.sections {
		m := &yaml.Node{Kind: yaml.MappingNode}
		mappings[sec.path] = m
		if sec.path != "" {
			parent, name := splitPath(sec.path)
			parentNode := mappings[parent]
			parentNode.Content = append(parentNode.Content, scalarNode(name), m)
		}
		for _, k := range sec.keys {
			m.Content = append(m.Content, scalarNode(k.name()), valueNode(k, v.FieldByIndex(k.index)))
		}
	}
	return mappings[""]
}

func valueNode(k *key, v reflect.Value) *yaml.Node {
	if k.secret && !v.IsZero() || v.Kind() == reflect.String && isURLWithPassword(v.String()) {
		return scalarNode(redacted)
	}
	if v.Kind() != reflect.Slice || isTextUnmarshaler(v.Type()) {
		n := scalarNode(formatValue(v))
		if v.Kind() == reflect.String { // quote strings that YAML would parse as another type
			n.SetString(v.String())
		}
		return n
	}
	list := &yaml.Node{Kind: yaml.SequenceNode}
	for i := range v.Len() {
		if k.element != nil {
			list.Content = append(list.Content, k.element.toYAML(v.Index(i)))
		} else {
			list.Content = append(list.Content, scalarNode(formatValue(v.Index(i))))
		}
	}
	if k.element == nil || v.Len() == 0 {
		list.Style = yaml.FlowStyle
	}
	return list
}

func scalarNode(s string) *yaml.Node {
	n := new(yaml.Node)
	if s == "" {
		n.SetString(s)
		n.Style = yaml.DoubleQuotedStyle
		return n
	}
	return &yaml.Node{Kind: yaml.ScalarNode, Value: s}
}
