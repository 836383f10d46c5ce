package config

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/spf13/viper"
	"go.yaml.in/yaml/v3"

	"bsmtpd/filter/probe"
	"bsmtpd/host"
	"bsmtpd/internal/textfile"
)

// Options say where the settings come from. Later ones win: the defaults, the
// file, the environment, the flags.
type Options struct {
	FS      host.FS           // reads File and secret files
	File    string            // one YAML file; empty: none
	Environ []string          // "NAME=value", as os.Environ gives it
	Flags   map[string]string // by path: "smtpd.max_message" → "20MB"
	DataDir string            // node.data_dir where none of them names it; empty: its default
}

// maxFileBytes bounds the configuration file in bytes.
const maxFileBytes = 1 << 20

// Default is the configuration without file, environment and flags.
func Default() *Config {
	c := new(Config)
	configSchema.setDefaults(reflect.ValueOf(c).Elem())
	return c
}

// Load reads the settings. A configuration that cannot be used is an error of
// type Problems, which names all that is wrong with it; a file that cannot be
// read is that error.
func Load(o Options) (*Config, error) {
	c := new(Config)
	l := newLoader(o, configSchema)
	if err := l.load(c); err != nil {
		return nil, err
	}
	c.warnings = l.warnings(c)
	return c, nil
}

// setting is one value from one place. It is what viper stores and lets win or
// lose; a viper that held plain values could not tell where they came from.
type setting struct {
	value  reflect.Value
	source string // for errors
}

// loader is the state of one load.
type loader struct {
	opts         Options
	schema       *schema
	layers       *viper.Viper
	sources      map[string]string // of every section and element that the file names
	problems     Problems
	sandboxErr   error  // of a secret's file that this process is kept from: no mistake, for a start would read it
	inlineSecret string // path of a secret that stands in the file itself; empty: none does
}

func newLoader(o Options, s *schema) *loader {
	return &loader{opts: o, schema: s, layers: viper.New(), sources: map[string]string{}}
}

func (l *loader) load(dst any) error {
	o, s := l.opts, l.schema
	root := reflect.ValueOf(dst).Elem()
	s.setDefaults(root)
	if o.File != "" {
		if err := l.loadFile(); err != nil {
			return err
		}
	}
	l.loadEnv()
	l.loadFlags()
	if k := s.keys["node.data_dir"]; k != nil && o.DataDir != "" {
		l.layers.SetDefault(k.path, l.parseString(k, "default", o.DataDir))
	}
	for _, sec := range s.sections {
		for _, k := range sec.keys {
			if effective, ok := l.layers.Get(k.path).(*setting); ok {
				root.FieldByIndex(k.index).Set(effective.value)
				l.sources[k.path] = effective.source
			}
		}
	}
	if l.loadSecrets(root); l.sandboxErr != nil {
		return l.sandboxErr
	}
	l.validate(root)
	if len(l.problems) > 0 {
		return l.problems
	}
	return nil
}

func (s *schema) setDefaults(root reflect.Value) {
	for _, sec := range s.sections {
		for _, k := range sec.keys {
			decodeString(root.FieldByIndex(k.index), defaultText(k), k, func(_ *yaml.Node, path, text string) {
				panic(fmt.Sprintf("config: default of %s%s: %s", k.path, path, text))
			})
		}
	}
}

// defaultText is the default tag, or the zero value where there is none.
func defaultText(k *key) string {
	if k.defaultTag == "" && k.typ.Kind() != reflect.Slice && k.typ.Kind() != reflect.String && (!isTextUnmarshaler(k.typ) || k.typ == sizeType) {
		return formatValue(reflect.Zero(k.typ))
	}
	return k.defaultTag
}

func (l *loader) addProblem(source, path, text string) {
	if strings.HasPrefix(path, dnsblKey) { // a misplaced zone would be quoted
		path, text = probe.HideKeys(path), probe.HideKeys(text)
	}
	l.problems = append(l.problems, Problem{Source: source, Key: path, Message: text})
}

// loadFile reads the file into viper's layer of the file. The positions of keys are
// known to the YAML parser only, so the tree is walked here.
func (l *loader) loadFile() error {
	data, err := host.ReadFile(l.opts.FS, l.opts.File, maxFileBytes)
	if err != nil {
		var tooLarge *host.LimitError
		if errors.As(err, &tooLarge) {
			return fmt.Errorf("configuration file %s is larger than %d bytes; is it the right file?", l.opts.File, tooLarge.Limit)
		}
		return fmt.Errorf("read the configuration file %s: %w", l.opts.File, err)
	}
	if data, err = textfile.Decode(data); err != nil {
		return fmt.Errorf("read the configuration file %s: %w", l.opts.File, err)
	}
	for i, line := range bytes.Split(data, []byte("\n")) {
		if !utf8.Valid(line) {
			l.addProblem(fmt.Sprintf("%s:%d", l.opts.File, i+1), "", "invalid UTF-8; save the file as UTF-8, or convert it with iconv")
			return nil
		}
	}
	dec := yaml.NewDecoder(bytes.NewReader(data))
	var doc yaml.Node
	switch err := dec.Decode(&doc); {
	case errors.Is(err, io.EOF):
		return nil // empty, or comments only
	case err != nil:
		l.problems = append(l.problems, l.syntaxProblem(err))
		return nil
	}
	if err := dec.Decode(new(yaml.Node)); !errors.Is(err, io.EOF) {
		l.addProblem(l.opts.File, "", "contains more than one YAML document; remove everything after the \"---\" line")
		return nil
	}
	tree := map[string]any{}
	report := func(n *yaml.Node, path, text string) { l.addProblem(l.position(n), path, text) }
	l.schema.walk(doc.Content[0], func(k *key, keyNode, n *yaml.Node) {
		l.recordSources(k, n)
		setPath(tree, k.path, l.parseSetting(k, l.position(keyNode), func(v reflect.Value, report reportFunc) { decodeNode(v, n, k, report) }, report))
	}, report)
	return l.layers.MergeConfigMap(tree)
}

// parseSetting makes the setting of a key, or nil and problems.
func (l *loader) parseSetting(k *key, source string, set func(reflect.Value, reportFunc), report reportFunc) *setting {
	value, ok := reflect.New(k.typ).Elem(), true
	set(value, func(n *yaml.Node, path, text string) {
		report(n, k.path+path, text)
		ok = false
	})
	if !ok {
		return nil
	}
	return &setting{value, source}
}

// recordSources remembers where the parts of a list stand, for the errors of Check.
func (l *loader) recordSources(k *key, n *yaml.Node) {
	n = resolveAlias(n)
	l.recordInlineSecret(k, k.path, n)
	if n.Kind != yaml.SequenceNode {
		return
	}
	for i, item := range n.Content {
		path := fmt.Sprintf("%s[%d]", k.path, i)
		l.sources[path] = l.position(item)
		if k.element == nil {
			continue
		}
		k.element.walk(item, func(sub *key, keyNode, value *yaml.Node) {
			l.sources[path+"."+sub.path] = l.position(keyNode)
			l.recordInlineSecret(sub, path+"."+sub.path, resolveAlias(value))
		}, func(*yaml.Node, string, string) {})
	}
}

// setPath stores a setting at a path of nested maps, as viper wants them.
func setPath(tree map[string]any, path string, s *setting) {
	if s == nil {
		return
	}
	parts := strings.Split(path, ".")
	for _, part := range parts[:len(parts)-1] {
		sub, _ := tree[part].(map[string]any)
		if sub == nil {
			sub = map[string]any{}
			tree[part] = sub
		}
		tree = sub
	}
	tree[parts[len(parts)-1]] = s
}

// walk goes through a mapping by the schema and reports what does not belong.
// leaf gets the nodes of the key's name and of its value.
func (s *schema) walk(n *yaml.Node, visit func(k *key, keyNode, value *yaml.Node), report reportFunc) {
	s.walkSection(s.sections[0], n, visit, report)
}

func (s *schema) walkSection(sec *section, n *yaml.Node, visit func(k *key, keyNode, value *yaml.Node), report reportFunc) {
	n = resolveAlias(n)
	if n.Kind == yaml.ScalarNode && n.Tag == "!!null" {
		return // a section whose keys are all commented out
	}
	if n.Kind != yaml.MappingNode {
		report(n, sec.path, fmt.Sprintf("expected a section, found %s; valid keys: %s", describeNode(n), strings.Join(sec.names, ", ")))
		return
	}
	seen := map[string]bool{}
	for i := 0; i < len(n.Content); i += 2 {
		keyNode, value := n.Content[i], n.Content[i+1]
		path := strings.TrimPrefix(sec.path+"."+keyNode.Value, ".")
		switch {
		case seen[keyNode.Value]:
			report(keyNode, path, "duplicate key; remove one")
		case s.keys[path] != nil && slices.Contains(sec.names, keyNode.Value):
			visit(s.keys[path], keyNode, value)
		case s.sectionByPath[path] != nil && slices.Contains(sec.names, keyNode.Value):
			s.walkSection(s.sectionByPath[path], value, visit, report)
		default:
			report(keyNode, path, s.unknownKeyMessage(sec, keyNode.Value))
		}
		seen[keyNode.Value] = true
	}
}

// unknownKeyMessage is the text for a key that is not known in a section.
func (s *schema) unknownKeyMessage(sec *section, name string) string {
	if closestName(name, sec.names) == "" {
		for _, other := range s.sections {
			if other != sec && slices.Contains(other.names, name) {
				return fmt.Sprintf("unknown key; did you mean %q?", strings.TrimPrefix(other.path+"."+name, "."))
			}
		}
	}
	return suggestKey(name, sec.names)
}

func (l *loader) position(n *yaml.Node) string {
	if n == nil || n.Line == 0 {
		return l.opts.File
	}
	return fmt.Sprintf("%s:%d", l.opts.File, n.Line)
}

var yamlErrorPattern = regexp.MustCompile(`^yaml: (?:line (\d+): )?(.*)$`)

// syntaxProblem turns the YAML parser's error into ours.
func (l *loader) syntaxProblem(err error) Problem {
	p := Problem{Source: l.opts.File, Message: err.Error()}
	if m := yamlErrorPattern.FindStringSubmatch(err.Error()); m != nil {
		p.Message = "invalid YAML: " + m[2]
		if strings.Contains(m[2], "cannot start any token") {
			p.Message += "; indent with spaces, not tabs, and quote strings that begin with @, ` or %"
		}
		if m[1] != "" {
			p.Source += ":" + m[1]
		}
	}
	return p
}

// loadFlags puts the flags into viper's uppermost layer.
func (l *loader) loadFlags() {
	var paths []string
	for path := range l.opts.Flags {
		paths = append(paths, path)
	}
	slices.Sort(paths)
	for _, path := range paths {
		k := l.schema.keys[path]
		if k == nil {
			parent, name := "", path
			if dot := strings.LastIndexByte(path, '.'); dot >= 0 {
				parent, name = path[:dot], path[dot+1:]
			}
			text := suggestKey(path, l.schema.sections[0].names)
			if sec := l.schema.sectionByPath[parent]; sec != nil {
				text = l.schema.unknownKeyMessage(sec, name)
			}
			l.addProblem("flag", path, text)
			continue
		}
		if s := l.parseString(k, "flag", l.opts.Flags[path]); s != nil {
			l.layers.Set(path, s)
		}
	}
}

func (l *loader) parseString(k *key, source, text string) *setting {
	return l.parseSetting(k, source, func(v reflect.Value, report reportFunc) { decodeString(v, text, k, report) },
		func(_ *yaml.Node, path, text string) { l.addProblem(source, path, text) })
}

// validate asks each section, and then the whole, whether the values are possible.
// A key that could not be read at all has its default here: not reported twice.
func (l *loader) validate(root reflect.Value) {
	reported := map[string]bool{}
	for _, p := range l.problems {
		key := listIndexPattern.ReplaceAllString(p.Key, "")
		reported[key], reported[strings.TrimSuffix(key, "_file")] = true, true // without its file a secret is empty
	}
	report := func(section string, err error) {
		for _, e := range flattenErrors(err) {
			path, text := splitCheckError(section, e)
			if !reported[listIndexPattern.ReplaceAllString(path, "")] {
				l.addProblem(l.sourceOf(path), path, text)
			}
		}
	}
	for _, sec := range l.schema.sections {
		if sec.path == "" || strings.Contains(sec.path, ".") {
			continue // a section checks those inside it
		}
		if c, ok := root.FieldByIndex(sec.index).Interface().(interface{ Check() error }); ok {
			report(sec.path, c.Check())
		}
	}
	if c, ok := root.Interface().(interface{ Check() error }); ok {
		report("", c.Check())
	}
}

// sourceOf is the place of a value, or of the nearest thing around it that is
// written down.
func (l *loader) sourceOf(path string) string {
	for ; path != ""; path = path[:max(0, strings.LastIndexAny(path, ".["))] {
		if source := l.sources[path]; source != "" {
			return source
		}
		if l.schema.keys[path] != nil {
			return "default"
		}
	}
	return l.opts.File
}
