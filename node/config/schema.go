package config

import (
	"encoding"
	"fmt"
	"reflect"
	"strings"
	"time"

	"bsmtpd/mail"
)

// EnvPrefix begins the name of every environment variable that sets a key:
// smtpd.max_message is BSMTPD_SMTPD_MAX_MESSAGE.
const EnvPrefix = "BSMTPD_"

// schema describes the sections and keys that a configuration struct's tags declare, in field order.
type schema struct {
	sections      []*section
	keys          map[string]*key     // every key by its path
	byEnv         map[string]*key     // every key by its environment variable
	sectionByPath map[string]*section // every section by its path; "" is the root
}

// section describes a struct of keys, which is a mapping in the YAML file.
type section struct {
	path  string // "smtpd.tls"
	doc   string
	names []string // names of its keys and subsections, in order
	keys  []*key
	typ   reflect.Type
	index []int // field index path from the root struct
}

// key describes one setting.
type key struct {
	path       string // "smtpd.tls.cert_file"
	env        string
	typ        reflect.Type
	index      []int
	defaultTag string
	rangeTag   string
	doc        string
	reloadable bool
	secret     bool
	access     PathAccess // set if the value names a file or directory
	element    *schema    // schema of the items in a list of sections; otherwise nil
}

// name returns the last component of the key's path.
func (k *key) name() string { return k.path[strings.LastIndexByte(k.path, '.')+1:] }

var (
	durationType        = reflect.TypeFor[time.Duration]()
	sizeType            = reflect.TypeFor[mail.Size]()
	textUnmarshalerType = reflect.TypeFor[encoding.TextUnmarshaler]()
)

func isTextUnmarshaler(t reflect.Type) bool {
	return reflect.PointerTo(t).Implements(textUnmarshalerType)
}

// isSection reports whether t is a struct that is written as a YAML mapping.
func isSection(t reflect.Type) bool { return t.Kind() == reflect.Struct && !isTextUnmarshaler(t) }

// isSectionList reports whether t is a list of sections, such as the RADIUS clients.
func isSectionList(t reflect.Type) bool { return t.Kind() == reflect.Slice && isSection(t.Elem()) }

// schemaOf builds the schema of a struct type from its tags. It panics on a type or tag that the package
// documentation does not allow, because that is a programming error.
func schemaOf(t reflect.Type) *schema {
	s := &schema{keys: map[string]*key{}, byEnv: map[string]*key{}, sectionByPath: map[string]*section{}}
	s.addSection(&section{typ: t})
	return s
}

func (s *schema) addSection(sec *section) {
	s.sections = append(s.sections, sec)
	s.sectionByPath[sec.path] = sec
	s.addFields(sec, sec.typ, sec.index)
}

func (s *schema) addFields(sec *section, t reflect.Type, index []int) {
	for i := range t.NumField() {
		f := t.Field(i)
		fieldIndex := append(append([]int(nil), index...), i)
		name := f.Tag.Get("key")
		switch {
		case name == "" && f.Anonymous && isSection(f.Type):
			s.addFields(sec, f.Type, fieldIndex)
			continue
		case name == "" || name == "-":
			continue // not a setting: a dependency that node fills in
		case !f.IsExported():
			panic(fmt.Sprintf("config: field %s of %s has a key tag but is not exported", f.Name, t))
		}
		path := joinPath(sec.path, name)
		sec.names = append(sec.names, name)
		if isSection(f.Type) {
			s.addSection(&section{path: path, doc: f.Tag.Get("doc"), typ: f.Type, index: fieldIndex})
			continue
		}
		s.addKey(sec, &key{
			path: path, env: envName(path), typ: f.Type, index: fieldIndex,
			defaultTag: f.Tag.Get("default"), rangeTag: f.Tag.Get("range"), doc: f.Tag.Get("doc"),
			reloadable: f.Tag.Get("reload") == "yes", secret: f.Tag.Get("secret") == "yes", access: PathAccess(f.Tag.Get("path")),
		})
	}
}

func (s *schema) addKey(sec *section, k *key) {
	if isSectionList(k.typ) {
		k.element = schemaOf(k.typ.Elem())
	}
	if typeName(k.typ) == "" {
		panic(fmt.Sprintf("config: key %s has unsupported type %s", k.path, k.typ))
	}
	if other := s.byEnv[k.env]; other != nil {
		panic(fmt.Sprintf("config: keys %s and %s have the same environment variable %s", other.path, k.path, k.env))
	}
	s.byEnv[k.env] = k
	sec.keys = append(sec.keys, k)
	s.keys[k.path] = k
}

func joinPath(parent, name string) string { return strings.TrimPrefix(parent+"."+name, ".") }

func splitPath(path string) (parent, name string) {
	dot := strings.LastIndexByte(path, '.')
	return path[:max(0, dot)], path[dot+1:]
}

func envName(path string) string {
	return EnvPrefix + strings.ToUpper(strings.ReplaceAll(path, ".", "_"))
}

// typeName returns the name of t in the documentation, or "" if t is not supported.
func typeName(t reflect.Type) string {
	switch {
	case t == durationType:
		return "duration"
	case t == sizeType:
		return "size"
	case isSectionList(t):
		return "list of sections"
	case isTextUnmarshaler(t):
		return "string"
	}
	switch t.Kind() {
	case reflect.String:
		return "string"
	case reflect.Bool:
		return "boolean"
	case reflect.Int, reflect.Int32, reflect.Int64, reflect.Uint, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		return "integer"
	case reflect.Float64:
		return "number"
	case reflect.Slice:
		if e := typeName(t.Elem()); e != "" && t.Elem().Kind() != reflect.Slice {
			return "list of " + plural(e)
		}
	}
	return ""
}

func plural(name string) string {
	return name + "s"
}
