package config

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"reflect"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/spf13/viper"
	"go.yaml.in/yaml/v3"

	"bsmtpd/filter/probe"
	"bsmtpd/host"
	"bsmtpd/internal/textfile"
)

// Options specifies the sources of the settings. In increasing order of precedence, they are the defaults, the
// file, the environment and the flags.
type Options struct {
	FS      host.FS           // reads File and secret files
	File    string            // path of the YAML file; empty if there is none
	Environ []string          // "NAME=value" pairs, as from os.Environ
	Flags   map[string]string // by path: "smtpd.max_message" → "20MB"
	DataDir string            // replaces the default of node.data_dir, unless empty
	User    string            // name or UID of the server's user, if known; for advice about file permissions

	// Starting makes it an error if the server cannot read a key file that it needs to start. Otherwise that is a
	// warning, so that a renewed key with the wrong owner does not block reloads and offline commands.
	Starting bool
}

// maxFileBytes is the maximum size of the configuration file.
const maxFileBytes = 1 << 20

// Default returns the configuration in which every key has its default value.
func Default() *Config {
	c := new(Config)
	configSchema().setDefaults(reflect.ValueOf(c).Elem())
	return c
}

// Load reads and validates the configuration. If it is invalid, the error has type Problems and lists every
// problem. If the file cannot be read, Load returns the read error.
func Load(o Options) (*Config, error) {
	c := new(Config)
	l := newLoader(o, configSchema())
	if err := l.load(c); err != nil {
		return nil, err
	}
	c.warnings = l.warnings(c)
	c.requestedListeners = l.requestedListeners()
	return c, nil
}

// setting is a value together with its source. Viper stores settings and resolves their precedence; with plain
// values, the source of the effective value would be lost.
type setting struct {
	value  reflect.Value
	source string // for error messages
}

// loader holds the state of one call to Load.
type loader struct {
	opts         Options
	schema       *schema
	root         reflect.Value // the configuration being loaded
	layers       *viper.Viper
	sources      map[string]string // source of each key and list element that is set, by path
	problems     Problems
	sandboxErr   error    // set if the sandbox hides a secret file; not a Problem, because a restart could read it
	inlineSecret string   // key of the first secret written directly in the file; empty if there is none
	fileWarnings []string // unreadable files that do not stop the server
}

func newLoader(o Options, s *schema) *loader {
	return &loader{opts: o, schema: s, layers: viper.New(), sources: map[string]string{}}
}

func (l *loader) load(dst any) error {
	o, s := l.opts, l.schema
	root := reflect.ValueOf(dst).Elem()
	l.root = root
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

// defaultText returns the key's default tag, or the formatted zero value if it has none.
func defaultText(k *key) string {
	if k.defaultTag == "" && k.typ.Kind() != reflect.Slice && k.typ.Kind() != reflect.String && (!isTextUnmarshaler(k.typ) || k.typ == sizeType) {
		return formatValue(reflect.Zero(k.typ))
	}
	return k.defaultTag
}

func (l *loader) addProblem(source, path, text string) {
	// The message may quote a zone that contains an access key.
	if strings.HasPrefix(path, dnsblKey) { //textmatch: redacts
		path, text = probe.HideKeys(path), probe.HideKeys(text)
	}
	l.problems = append(l.problems, Problem{Source: source, Key: path, Message: text})
}

// loadFile reads the YAML file into Viper's configuration layer. It walks the tree itself, because only the YAML
// parser has the line numbers of keys.
func (l *loader) loadFile() error {
	data, err := host.ReadFile(l.opts.FS, l.opts.File, maxFileBytes)
	if err != nil {
		if tooLarge, ok := errors.AsType[*host.LimitError](err); ok {
			return fmt.Errorf("configuration file %s is larger than %d bytes; is it the right file?", l.opts.File, tooLarge.Limit)
		}
		return fmt.Errorf("read the configuration file %s: %w", l.opts.File, l.withAccessAdvice(l.opts.File, err))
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

// parseSetting decodes a value for k by calling set. If the value is invalid, it reports the problems and returns
// nil.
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

// recordSources records the positions of a list's elements for use in Check errors. It also records inline secrets.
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

// setPath stores s under a dotted path in the nested maps that Viper expects. It ignores a nil s.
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

// walk traverses a YAML mapping according to the schema, and reports unknown and duplicate keys. It calls visit with
// the name node and value node of each known key.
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
		name := keyNode.Value
		path := joinPath(sec.path, name)
		switch k := s.keys[path]; {
		case seen[name]:
			report(keyNode, path, "duplicate key; remove one")
		case !slices.Contains(sec.names, name):
			report(keyNode, path, s.unknownKeyMessage(sec, name)+removedNamesHint)
		case k == nil:
			s.walkSection(s.sectionByPath[path], value, visit, report)
		default:
			visit(k, keyNode, value)
		}
		seen[name] = true
	}
}

// unknownKeyMessage returns the error message for an unknown key in sec. It may suggest a key of another section.
func (s *schema) unknownKeyMessage(sec *section, name string) string {
	if closestName(name, sec.names) != "" {
		return suggestKey(name, sec.names)
	}
	for _, other := range s.sections {
		if other != sec && slices.Contains(other.names, name) {
			return fmt.Sprintf("unknown key; did you mean %q?", joinPath(other.path, name))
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

// loadFlags applies the flags, which override all other sources.
func (l *loader) loadFlags() {
	for _, path := range slices.Sorted(maps.Keys(l.opts.Flags)) {
		k := l.schema.keys[path]
		if k == nil {
			parent, name := splitPath(path)
			text := suggestKey(path, l.schema.sections[0].names)
			if sec := l.schema.sectionByPath[parent]; sec != nil {
				text = l.schema.unknownKeyMessage(sec, name)
			}
			l.addProblem("flag", path, text+removedNamesHint)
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

// validate checks the ranges, and calls Check on each top-level section and then on the whole configuration. A key that
// failed to parse still has its default, and is not reported again.
func (l *loader) validate(root reflect.Value) {
	reported, withPassword := map[string]bool{}, map[string]string{}
	for _, k := range l.schema.keysInOrder() {
		l.findURLPasswords(k.path, k, root.FieldByIndex(k.index), withPassword)
	}
	for _, p := range l.problems {
		key := listIndexPattern.ReplaceAllString(p.Key, "")
		reported[key], reported[strings.TrimSuffix(key, "_file")] = true, true // an unreadable file leaves its secret empty
	}
	report := func(section string, err error) {
		for _, e := range flattenErrors(err) {
			path, text := splitCheckError(section, e)
			key := listIndexPattern.ReplaceAllString(path, "")
			if withPassword[key] != "" { // the error may quote any part of the value
				text = urlPasswordMessage
			}
			for _, value := range withPassword {
				text = strings.ReplaceAll(text, value, redacted) //textmatch: redacts
			}
			if !reported[key] {
				l.addProblem(l.sourceOf(path), path, text)
			}
		}
	}
	for _, sec := range l.schema.sections {
		for _, k := range sec.keys {
			report("", k.checkRange(root.FieldByIndex(k.index)))
		}
		if sec.path == "" || strings.Contains(sec.path, ".") {
			continue // a section checks its own subsections
		}
		if c, ok := root.FieldByIndex(sec.index).Interface().(interface{ Check() error }); ok {
			report(sec.path, c.Check())
		}
	}
	if c, ok := root.Interface().(interface{ Check() error }); ok {
		report("", c.Check())
	}
}

// sourceOf returns the source of the value at path, or else that of the closest enclosing value.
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
