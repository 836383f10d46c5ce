package config

import (
	"fmt"
	"reflect"
	"strings"

	"go.yaml.in/yaml/v3"
)

const commentedHead = `# bsmtpd configuration. Every key is listed with its default, commented out. To change one,
# uncomment it and edit the value. Keys left commented out follow the defaults of future versions.
#
# After a change, run "bsmtpd check-config --config FILE". Keys not marked "Reloadable" need a restart.
`

// commentWidth is where comments are broken, in characters.
const commentWidth = 100

// Commented is a configuration file in which every key stands with its meaning and default, and
// none is set: sections are there, so that a key works as soon as the # before it is gone.
func Commented() string {
	var b strings.Builder
	b.WriteString(commentedHead)
	configSchema.commented(&b, reflect.ValueOf(Default()).Elem())
	return b.String()
}

func (s *schema) commented(b *strings.Builder, v reflect.Value) {
	for _, sec := range s.sections {
		if sec.path == "" {
			continue
		}
		depth := strings.Count(sec.path, ".")
		b.WriteByte('\n')
		comment(b, strings.Repeat("  ", depth)+"# ", sec.doc)
		fmt.Fprintf(b, "%s%s:\n", strings.Repeat("  ", depth), sec.path[strings.LastIndexByte(sec.path, '.')+1:])
		in := strings.Repeat("  ", depth+1)
		for _, k := range sec.keys {
			b.WriteByte('\n')
			meaning := k.doc
			if k.reload {
				meaning += " Reloadable."
			}
			comment(b, in+"# ", meaning)
			if k.element != nil {
				comment(b, in+"# ", "Each list item has these keys:")
				for _, sub := range k.element.keysInOrder() {
					comment(b, in+"#   ", sub.path+": "+sub.doc)
				}
			}
			text := lineOf(k, v.FieldByIndex(k.index))
			fmt.Fprintf(b, "%s#%s\n", in, strings.ReplaceAll(text, "\n", "\n"+in+"#"))
		}
	}
}

func (s *schema) keysInOrder() (all []*key) {
	for _, sec := range s.sections {
		all = append(all, sec.keys...)
	}
	return all
}

// lineOf is a key with its value as it stands in a file.
func lineOf(k *key, v reflect.Value) string {
	out, err := yaml.Marshal(&yaml.Node{Kind: yaml.MappingNode, Content: []*yaml.Node{scalar(k.name()), valueNode(k, v)}})
	if err != nil {
		panic("config: cannot encode a default: " + err.Error())
	}
	return strings.TrimSpace(string(out))
}

// comment writes text in lines that begin alike.
func comment(b *strings.Builder, begin, text string) {
	line := begin
	for _, word := range strings.Fields(text) {
		if line != begin && len(line)+len(word) >= commentWidth {
			b.WriteString(strings.TrimRight(line, " ") + "\n")
			line = begin
		}
		line += word + " "
	}
	b.WriteString(strings.TrimRight(line, " ") + "\n")
}
