package config

import (
	"fmt"
	"reflect"
	"strings"

	"go.yaml.in/yaml/v3"
)

const templateHeader = `# bsmtpd configuration. Every key is listed with its default, commented out. To change one,
# uncomment it and edit the value. Keys left commented out follow the defaults of future versions.
#
# After a change, run "bsmtpd check-config --config FILE". Keys not marked "Reloadable" need a restart.
`

// commentWidth is the column at which comments in the template are wrapped.
const commentWidth = 100

// Template returns a configuration file that lists every key, commented out, with its description and default.
// Section headers are not commented out, so removing a key's # is enough to set it.
func Template() string {
	var b strings.Builder
	b.WriteString(templateHeader)
	configSchema().writeTemplate(&b, reflect.ValueOf(Default()).Elem())
	return b.String()
}

func (s *schema) writeTemplate(b *strings.Builder, v reflect.Value) {
	for _, sec := range s.sections {
		if sec.path == "" {
			continue
		}
		depth := strings.Count(sec.path, ".")
		b.WriteByte('\n')
		writeComment(b, strings.Repeat("  ", depth)+"# ", sec.doc)
		fmt.Fprintf(b, "%s%s:\n", strings.Repeat("  ", depth), sec.path[strings.LastIndexByte(sec.path, '.')+1:])
		indent := strings.Repeat("  ", depth+1)
		for _, k := range sec.keys {
			b.WriteByte('\n')
			description := k.doc
			if k.reloadable {
				description += " Reloadable."
			}
			writeComment(b, indent+"# ", description)
			if k.element != nil {
				writeComment(b, indent+"# ", "Each list item has these keys:")
				for _, sub := range k.element.keysInOrder() {
					writeComment(b, indent+"#   ", sub.path+": "+sub.doc)
				}
			}
			text := formatKey(k, v.FieldByIndex(k.index))
			fmt.Fprintf(b, "%s#%s\n", indent, strings.ReplaceAll(text, "\n", "\n"+indent+"#"))
		}
	}
}

func (s *schema) keysInOrder() (keys []*key) {
	for _, sec := range s.sections {
		keys = append(keys, sec.keys...)
	}
	return keys
}

// formatKey formats a key and its value as YAML.
func formatKey(k *key, v reflect.Value) string {
	out, err := yaml.Marshal(&yaml.Node{Kind: yaml.MappingNode, Content: []*yaml.Node{scalarNode(k.name()), valueNode(k, v)}})
	if err != nil {
		panic("config: cannot encode a default: " + err.Error())
	}
	return strings.TrimSpace(string(out))
}

// writeComment wraps text and writes each line with the given prefix.
func writeComment(b *strings.Builder, prefix, text string) {
	line := prefix
	for word := range strings.FieldsSeq(text) {
		if line != prefix && len(line)+len(word) >= commentWidth {
			b.WriteString(strings.TrimRight(line, " ") + "\n")
			line = prefix
		}
		line += word + " "
	}
	b.WriteString(strings.TrimRight(line, " ") + "\n")
}
