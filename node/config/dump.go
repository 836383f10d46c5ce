package config

import (
	"reflect"

	"go.yaml.in/yaml/v3"
)

// redacted replaces secrets in the output of Dump.
const redacted = "(hidden)"

// Dump returns c as YAML that Load can read, with secrets redacted.
func Dump(c *Config) string {
	n := configSchema().toYAML(reflect.ValueOf(c).Elem())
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
