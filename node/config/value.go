package config

import (
	"cmp"
	"encoding"
	"fmt"
	"math"
	"reflect"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"bsmtpd/mail"
)

// reportFunc records a problem at the line of node n. path is relative to the value being decoded: "" for the value
// itself, or for example "[2].secret" for a part of it.
type reportFunc func(n *yaml.Node, path, text string)

// decodeNode decodes a YAML node into dst. Strings and numbers are scalars, lists are sequences, and lists of
// sections are sequences of mappings.
func decodeNode(dst reflect.Value, n *yaml.Node, k *key, report reportFunc) {
	n = resolveAlias(n)
	if n.Kind == yaml.ScalarNode && n.Tag == "!!null" {
		report(n, "", "missing value; set one, or omit the key to use the default")
		return
	}
	switch {
	case k.element != nil:
		decodeSections(dst, n, k.element, report)
	case dst.Kind() == reflect.Slice && !isTextUnmarshaler(dst.Type()):
		if n.Kind != yaml.SequenceNode {
			report(n, "", notListMessage(n, k))
			return
		}
		list := reflect.MakeSlice(dst.Type(), len(n.Content), len(n.Content))
		for i, item := range n.Content {
			decodeNode(list.Index(i), item, &key{}, func(n *yaml.Node, path, text string) {
				report(n, fmt.Sprintf("[%d]%s", i, path), text)
			})
		}
		dst.Set(list)
	case n.Kind != yaml.ScalarNode:
		report(n, "", fmt.Sprintf("%s is not allowed; %s", describeNode(n), syntaxHint(dst.Type())))
	default:
		if err := decodeScalar(dst, n.Value); err != nil {
			report(n, "", err.Error())
		}
	}
}

func decodeSections(dst reflect.Value, n *yaml.Node, element *schema, report reportFunc) {
	if n.Kind != yaml.SequenceNode {
		report(n, "", fmt.Sprintf("%s is not a list of sections; begin each item with \"- \"", describeNode(n)))
		return
	}
	list := reflect.MakeSlice(dst.Type(), len(n.Content), len(n.Content))
	for i, item := range n.Content {
		element.setDefaults(list.Index(i))
		element.walk(item, func(k *key, _, value *yaml.Node) {
			decodeNode(list.Index(i).FieldByIndex(k.index), value, k, func(n *yaml.Node, path, text string) {
				report(n, fmt.Sprintf("[%d].%s%s", i, k.path, path), text)
			})
		}, func(n *yaml.Node, path, text string) {
			report(n, strings.TrimSuffix(fmt.Sprintf("[%d].%s", i, path), "."), text)
		})
	}
	dst.Set(list)
}

// decodeString decodes an environment variable, flag or default tag into dst. The syntax is that of the file,
// except that a list may also be comma-separated.
func decodeString(dst reflect.Value, text string, k *key, report reportFunc) {
	if dst.Kind() != reflect.Slice || isTextUnmarshaler(dst.Type()) {
		if err := decodeScalar(dst, text); err != nil {
			report(nil, "", err.Error())
		}
		return
	}
	if text = strings.TrimSpace(text); text == "" {
		dst.SetZero()
		return
	}
	n := &yaml.Node{Kind: yaml.SequenceNode}
	if k.element != nil || strings.HasPrefix(text, "[") {
		var doc yaml.Node
		if err := yaml.Unmarshal([]byte(text), &doc); err != nil || len(doc.Content) != 1 {
			report(nil, "", "the value is not a list; use YAML syntax: [{key: value}, …]") // not quoted, because it may hold a secret
			return
		}
		n = doc.Content[0]
	} else {
		for item := range strings.SplitSeq(text, ",") {
			n.Content = append(n.Content, &yaml.Node{Kind: yaml.ScalarNode, Value: strings.TrimSpace(item)})
		}
	}
	decodeNode(dst, n, k, report)
}

// decodeScalar parses text as a single value of dst's type.
func decodeScalar(dst reflect.Value, text string) error {
	t := dst.Type()
	invalid := func() error { return fmt.Errorf("invalid value %q; %s", hidePassword(text), syntaxHint(t)) }
	switch {
	case t == durationType:
		d, err := mail.ParseDuration(text)
		if err != nil {
			return err
		}
		dst.SetInt(int64(d))
		return nil
	case isTextUnmarshaler(t):
		if text == "" && t != sizeType {
			dst.SetZero()
			return nil
		}
		return dst.Addr().Interface().(encoding.TextUnmarshaler).UnmarshalText([]byte(text))
	}
	switch t.Kind() {
	case reflect.String:
		dst.SetString(text)
	case reflect.Bool:
		if !strings.EqualFold(text, "true") && !strings.EqualFold(text, "false") {
			return invalid()
		}
		dst.SetBool(strings.EqualFold(text, "true"))
	case reflect.Float64:
		f, err := strconv.ParseFloat(text, 64)
		if err != nil || math.IsNaN(f) || math.IsInf(f, 0) {
			return invalid()
		}
		dst.SetFloat(f)
	case reflect.Uint, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		u, err := strconv.ParseUint(text, 10, t.Bits())
		if err != nil {
			return invalid()
		}
		dst.SetUint(u)
	default:
		i, err := strconv.ParseInt(text, 10, t.Bits())
		if err != nil {
			return invalid()
		}
		dst.SetInt(i)
	}
	return nil
}

// checkRange returns an error if v is outside the range of its key.
func (k *key) checkRange(v reflect.Value) error {
	lowText, highText, hasRange := strings.Cut(k.rangeTag, "..")
	if !hasRange {
		return nil
	}
	low, high := reflect.New(k.typ).Elem(), reflect.New(k.typ).Elem()
	if err := cmp.Or(decodeScalar(low, lowText), decodeScalar(high, highText)); err != nil {
		panic(fmt.Sprintf("config: range of %s: %s", k.path, err))
	}
	if v.Int() < low.Int() || v.Int() > high.Int() {
		return fmt.Errorf("%s: %s is out of range; use %s to %s", k.path, formatValue(v), lowText, highText)
	}
	return nil
}

// syntaxHint describes the syntax of values of type t, for error messages.
func syntaxHint(t reflect.Type) string {
	switch {
	case t == durationType:
		return "use a duration such as 30s, 20m, 4h or 5d"
	case t == sizeType:
		return "use a size such as 20MiB, 1.5GiB or 4096"
	case t.Kind() == reflect.Bool:
		return "use true or false"
	case t.Kind() == reflect.Float64:
		return "use a number"
	case t.Kind() >= reflect.Uint && t.Kind() <= reflect.Uint64:
		return fmt.Sprintf("use an integer from 0 to %d", uint64(math.MaxUint64)>>(64-t.Bits()))
	case t.Kind() >= reflect.Int && t.Kind() <= reflect.Int64:
		return "use an integer"
	}
	return "use a single value"
}

// formatValue formats v so that decodeScalar can parse it.
func formatValue(v reflect.Value) string {
	switch x := v.Interface().(type) {
	case time.Duration:
		return mail.FormatDuration(x)
	case mail.Size:
		if parsed, err := mail.ParseSize(x.String()); err != nil || parsed != x {
			return strconv.FormatInt(int64(x), 10)
		}
		return x.String()
	case encoding.TextMarshaler:
		b, _ := x.MarshalText() // cannot fail for a value that was parsed
		return string(b)
	}
	return fmt.Sprint(v.Interface())
}

func resolveAlias(n *yaml.Node) *yaml.Node {
	for n.Kind == yaml.AliasNode {
		n = n.Alias
	}
	return n
}

// notListMessage returns the error message for a value that should be a list. For a scalar, it suggests adding
// brackets.
func notListMessage(n *yaml.Node, k *key) string {
	if n.Kind == yaml.ScalarNode {
		if n.Value == "" {
			return describeNode(n) + " is not a list; use [] for an empty list"
		}
		if port, err := strconv.ParseUint(n.Value, 10, 16); err == nil && strings.HasPrefix(k.name(), "listen") {
			return fmt.Sprintf("%s is not a list; to listen on this port on all addresses, use [\":%d\"]", describeNode(n), port)
		}
		return fmt.Sprintf("%s is not a list; use [%s]", describeNode(n), describeNode(n))
	}
	return describeNode(n) + " is not a list; use [one, another]"
}

// describeNode describes a node's value for an error message.
func describeNode(n *yaml.Node) string {
	switch n.Kind {
	case yaml.MappingNode:
		return "a section"
	case yaml.SequenceNode:
		return "a list"
	}
	return strconv.Quote(hidePassword(n.Value))
}
