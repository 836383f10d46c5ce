package config

import (
	"bytes"
	"errors"
	"io"
	"maps"
	"reflect"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"bsmtpd/host"
	"bsmtpd/internal/textfile"
)

// Generate returns a configuration file with the given settings. The values are by key, in the syntax of
// Options.Flags. Unknown keys and malformed values are reported as Problems. The other checks are left to Load.
func Generate(values map[string]string) ([]byte, error) {
	l := newLoader(Options{Flags: values}, configSchema())
	if l.loadFlags(); len(l.problems) > 0 {
		return nil, l.problems
	}
	root := &yaml.Node{Kind: yaml.MappingNode}
	for _, k := range configSchema().keysInOrder() {
		s, ok := l.layers.Get(k.path).(*setting)
		if !ok {
			continue
		}
		parent, names := root, strings.Split(k.path, ".")
		for _, name := range names[:len(names)-1] {
			parent = subsection(parent, name)
		}
		parent.Content = append(parent.Content, scalarNode(k.name()), compactNode(k, s.value))
	}
	var b bytes.Buffer
	for section := range slices.Chunk(root.Content, 2) {
		b.WriteByte('\n')
		enc := yaml.NewEncoder(&b)
		enc.SetIndent(2)
		if err := errors.Join(enc.Encode(&yaml.Node{Kind: yaml.MappingNode, Content: section}), enc.Close()); err != nil {
			return nil, err
		}
	}
	return b.Bytes(), nil
}

// subsection returns the mapping with the given name in parent, and adds it if it is missing.
func subsection(parent *yaml.Node, name string) *yaml.Node {
	for pair := range slices.Chunk(parent.Content, 2) {
		if pair[0].Value == name {
			return pair[1]
		}
	}
	m := &yaml.Node{Kind: yaml.MappingNode}
	parent.Content = append(parent.Content, scalarNode(name), m)
	return m
}

// compactNode is like valueNode, but keeps secrets and omits the default values in a list of sections.
func compactNode(k *key, v reflect.Value) *yaml.Node {
	if k.element == nil {
		public := *k
		public.secret = false
		return valueNode(&public, v)
	}
	list := &yaml.Node{Kind: yaml.SequenceNode}
	defaults := reflect.New(k.typ.Elem()).Elem()
	k.element.setDefaults(defaults)
	for i := range v.Len() {
		item := &yaml.Node{Kind: yaml.MappingNode, Style: yaml.FlowStyle}
		for _, sub := range k.element.keysInOrder() {
			if field := v.Index(i).FieldByIndex(sub.index); !reflect.DeepEqual(field.Interface(), defaults.FieldByIndex(sub.index).Interface()) {
				item.Content = append(item.Content, scalarNode(sub.path), compactNode(sub, field))
			}
		}
		list.Content = append(list.Content, item)
	}
	return list
}

// ReadFile returns the contents of a configuration file without parsing them.
func ReadFile(fs host.FS, name string) ([]byte, error) { return host.ReadFile(fs, name, maxFileBytes) }

// HasSettings reports whether a configuration file contains anything besides comments and empty sections. A file
// that cannot be parsed counts as having settings.
func HasSettings(file []byte) bool {
	file, err := textfile.Decode(file)
	if err != nil {
		return true
	}
	found := false
	for dec := yaml.NewDecoder(bytes.NewReader(file)); !found; {
		var doc yaml.Node
		if err := dec.Decode(&doc); err != nil {
			return !errors.Is(err, io.EOF)
		}
		configSchema().walk(doc.Content[0], func(*key, *yaml.Node, *yaml.Node) { found = true }, func(*yaml.Node, string, string) { found = true })
	}
	return true
}

// inheritedKeys are the settings that a node takes over from the member that admits it. None of them names a file,
// a command or a local address.
var inheritedKeys = []string{
	"node.provider_domains", "node.cluster.election_timeout", "smtpd.postmaster", "smtpd.max_message",
	"relay.dkim.domain", "relay.srs_domain", "relay.spf.include", "filter.defaults", "filter.upstream_mx", "api.mx_hosts",
	"mailbox.max_deleted_bytes",
	"portal.enabled", "portal.name", "portal.url", "portal.require_2fa",
	"acme.directory", "acme.email", "acme.names", "acme.ecdsa", "acme.eab_key_id", "acme.eab_key",
}

// inheritedSections are taken over in full, because the leader's values apply to the whole cluster.
var inheritedSections = []string{"spool", "history", "quota"}

func isInherited(path string) bool {
	section, _, _ := strings.Cut(path, ".")
	return slices.Contains(inheritedKeys, path) || slices.Contains(inheritedSections, section)
}

// isCopiedIndirectly reports whether a setting reaches a new node through another field or key of Inheritance.
func isCopiedIndirectly(path string) bool {
	return slices.Contains([]string{"login.radius.listen", "login.radius.clients", "acme.ca_file", "acme.eab_key_file"}, path)
}

// Inheritance is the part of a member's configuration that "bsmtpd quickstart --join" copies to a new node. It
// contains secrets. Both nodes must run the same release, because names and defaults may differ between releases.
type Inheritance struct {
	Settings      map[string]string `json:"settings"` // values that differ from the default, as in Options.Flags
	RADIUSListen  string            `json:"radius_listen"`
	RADIUSClients []RADIUSClient    `json:"radius_clients,omitempty"`
	ACMERoots     []byte            `json:"acme_roots,omitempty"` // contents of acme.ca_file
	Omitted       []string          `json:"omitted,omitempty"`    // keys of the other settings that differ from the default
}

// RADIUSClient is an item of login.radius.clients, with the secret read from its file.
type RADIUSClient struct {
	Network string `json:"network"`
	Secret  string `json:"secret"`
}

// Inheritance returns what a new node takes over from a member with this configuration.
func (c *Config) Inheritance(fs host.FS) (in Inheritance, err error) {
	in = Inheritance{Settings: map[string]string{}, RADIUSListen: c.Login.Radius.Listen}
	current, defaults := reflect.ValueOf(c).Elem(), reflect.ValueOf(Default()).Elem()
	for _, k := range configSchema().keysInOrder() {
		v := current.FieldByIndex(k.index)
		if isCopiedIndirectly(k.path) || reflect.DeepEqual(v.Interface(), defaults.FieldByIndex(k.index).Interface()) {
			continue
		}
		if !isInherited(k.path) {
			// A secret that was read from a file is listed only under the file's key.
			if file := configSchema().keys[k.path+"_file"]; !k.secret || file == nil || current.FieldByIndex(file.index).IsZero() {
				in.Omitted = append(in.Omitted, k.path)
			}
			continue
		}
		n := compactNode(k, v)
		in.Settings[k.path] = n.Value
		if n.Kind == yaml.SequenceNode {
			text, err := yaml.Marshal(n)
			if err != nil {
				return in, err
			}
			in.Settings[k.path] = strings.TrimSpace(string(text))
		}
	}
	for _, client := range c.Login.Radius.Clients {
		in.RADIUSClients = append(in.RADIUSClients, RADIUSClient{client.Network, client.Secret})
	}
	if c.ACME.CAFile != "" {
		in.ACMERoots, err = host.ReadFile(fs, c.ACME.CAFile, maxSecretBytes)
	}
	return in, err
}

// KnownSettings returns the inherited settings, without any that this build does not have or does not inherit.
// MissingFrom reports those.
func (in Inheritance) KnownSettings() map[string]string {
	known := map[string]string{}
	for path, value := range in.Settings {
		if configSchema().keys[path] != nil && isInherited(path) {
			known[path] = value
		}
	}
	return known
}

// MissingFrom returns the keys of the member's settings that are not copied, unless c has its own value for them.
func (in Inheritance) MissingFrom(c *Config) (missing []string) {
	current, defaults := reflect.ValueOf(c).Elem(), reflect.ValueOf(Default()).Elem()
	known := in.KnownSettings()
	for _, path := range slices.Concat(in.Omitted, slices.Sorted(maps.Keys(in.Settings))) {
		if _, copied := known[path]; copied {
			continue
		}
		k := configSchema().keys[path]
		if k == nil || reflect.DeepEqual(current.FieldByIndex(k.index).Interface(), defaults.FieldByIndex(k.index).Interface()) {
			missing = append(missing, path)
		}
	}
	return missing
}
