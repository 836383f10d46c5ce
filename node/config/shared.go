package config

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
)

// Every setting should be equal on all nodes, unless it names a file or one of these tables says otherwise. An entry
// is a key, a section, or "*.NAME" for that key in any section.
var (
	// localSettings describe the node's identity, host or capacity, and are not compared.
	localSettings = []string{
		"node.name", "node.hostname", "node.user", "node.local_settings", "node.check_dns", "node.gc_percent", "node.sandbox",
		"node.log", "node.low_space", "node.raft", "node.store", "node.encryption",
		"node.cluster.listen", "node.cluster.advertise", "node.cluster.site", "node.cluster.learner",
		"*.max_connections", "*.stop_timeout", "*.resolver", "*.resolvers", "*.proxies",
		"smtpd.body_buffer_size", "smtpd.max_body_memory", "relay.pool", "relay.pickup", "login.radius.workers", "login.radius.queue",
		"filter.rspamd.connections", "filter.rspamd.max_waiting", "filter.clamd.connections", "filter.clamd.max_waiting",
		"filter.milters.connections", "filter.milters.max_waiting",
		"delivery.sessions", "delivery.max_waiting", "delivery.max_connecting", "delivery.bandwidth", "delivery.source_addresses",
		"delivery.public_addresses", "port25.test.source", "bounce.parallel", "auth.max_concurrent_checks", "backup.interval", "backup.s3",
		"acme.challenges", "acme.listen", "acme.listen_tls", "acme.https", "acme.ecdsa", "acme.eab_key_id", "acme.eab_key",
		"objects.access_key", "objects.secret_key", "objects.cache_size",
	}
	// addressSettings turn a service on by giving its address, which may depend on the node. Only whether they are
	// set is compared.
	addressSettings = []string{
		"*.listen", "*.listen_tls", "*.public", "api.address", "objects.endpoint",
		"filter.rspamd.address", "filter.clamd.address", "filter.milters.address",
	}
	// orderedSettings are the lists whose order changes what happens to mail.
	orderedSettings = []string{"delivery.smarthost_rules", "delivery.reply_rules", "filter.milters"}
)

// publishedSettings are in the status of every member, even if they are equal. Their keys and text are a stable
// interface.
var publishedSettings = map[string]func(*Config) string{
	"delivery.smarthost": func(c *Config) string {
		smarthost, _ := c.Delivery.DefaultSmarthost() // the configuration is valid
		return smarthost.String()
	},
	"filter.defaults":          func(c *Config) string { return joinSorted(c.Filter.Defaults) },
	"node.provider_domains":    func(c *Config) string { return joinSorted(c.Node.ProviderDomains) },
	"node.recipient_delimiter": func(c *Config) string { return joinSorted(strings.Split(c.Node.RecipientDelimiter, "")) },
	"smtpd.max_message":        func(c *Config) string { return c.SMTPD.MaxMessage.String() },
	"smtpd.postmaster":         func(c *Config) string { return c.SMTPD.Postmaster },
}

const (
	maxSharedValueBytes = 200           // longer values are compared by digest
	digestPrefix        = "\x00sha256:" // marks a digest in Shared
)

// Shared holds a node's values of the settings that should be equal on all nodes, by key. A value that is long or may
// contain a secret is replaced by its digest. A digest allows guessing a weak secret, so send it only to other members,
// and show users the result of Compare.
type Shared map[string]string

// Shared returns the settings that should be equal on all nodes. apiTokens has a string that identifies each token in
// api.token_file and its permissions.
func (c *Config) Shared(apiTokens []string) Shared {
	out, root := Shared{}, reflect.ValueOf(c).Elem()
	for _, k := range configSchema().keysInOrder() {
		if text := publishedSettings[k.path]; text != nil {
			out[k.path] = text(c)
		} else if isShared(k.path, k) {
			out[k.path] = sharedValue(k.path, k, root.FieldByIndex(k.index))
		}
	}
	out["api.token_file"] = digest(joinSorted(apiTokens))
	maps.DeleteFunc(out, func(path, _ string) bool {
		unused := c.Backup.Repo == "" && strings.HasPrefix(path, "backup.") // not every node needs a repository
		return unused || matchesAny(c.Node.LocalSettings, path)
	})
	return out
}

func isShared(path string, k *key) bool { return k.access == "" && !matchesAny(localSettings, path) }

// matchesAny reports whether a key is in a table such as localSettings.
func matchesAny(table []string, path string) bool {
	return slices.ContainsFunc(table, func(entry string) bool {
		if name, ok := strings.CutPrefix(entry, "*"); ok {
			return strings.HasSuffix(path, name)
		}
		return path == entry || strings.HasPrefix(path, entry+".")
	})
}

// sharedValue returns the text by which v, the value of k, is compared. It is empty if the setting is not set.
func sharedValue(path string, k *key, v reflect.Value) string {
	items := []string{formatValue(v)}
	if v.Kind() == reflect.Slice && !isTextUnmarshaler(v.Type()) {
		items = make([]string, v.Len())
		for i := range items {
			items[i] = sharedItem(path, k, v.Index(i))
		}
	}
	if !matchesAny(orderedSettings, path) {
		slices.Sort(items)
	}
	switch text := strings.Join(items, " "); {
	case text != "" && matchesAny(addressSettings, path):
		return "set"
	case k.secret || k.element != nil || len(text) > maxSharedValueBytes || slices.ContainsFunc(items, loginPattern.MatchString):
		return digest(text)
	default:
		return text
	}
}

// sharedItem returns the text of an item in the list k. It omits a section's keys that have their default value, so
// that a build with an additional key returns the same text.
func sharedItem(path string, k *key, item reflect.Value) string {
	if k.element == nil {
		return formatValue(item)
	}
	defaults := reflect.New(item.Type()).Elem()
	k.element.setDefaults(defaults)
	var fields []string
	for _, sub := range k.element.keysInOrder() {
		path := path + "." + sub.path
		value := sharedValue(path, sub, item.FieldByIndex(sub.index))
		if isShared(path, sub) && value != sharedValue(path, sub, defaults.FieldByIndex(sub.index)) {
			fields = append(fields, sub.path+"="+value)
		}
	}
	return fmt.Sprintf("%q", fields)
}

func digest(text string) string {
	if text == "" {
		return ""
	}
	return fmt.Sprintf("%s%x", digestPrefix, sha256.Sum256([]byte(text)))
}

func joinSorted[S ~string](values []S) string {
	texts := make([]string, len(values))
	for i, v := range values {
		texts[i] = string(v)
	}
	slices.Sort(texts)
	return strings.Join(texts, " ")
}

// Published returns the few settings that are always in a member's status. It contains no digests.
func (s Shared) Published() map[string]string {
	out := map[string]string{}
	for path := range publishedSettings {
		if value, ok := s[path]; ok {
			out[path] = value
		}
	}
	return out
}

// Compare returns, for each node, its published settings and its values of the settings that differ. Digests are
// replaced by numbered placeholders, which show only which nodes agree. A node that does not report a setting is not
// compared.
func Compare(nodes []Shared) []map[string]string {
	distinct := map[string][]string{}
	for _, settings := range nodes {
		for path, value := range settings {
			if !slices.Contains(distinct[path], value) {
				distinct[path] = append(distinct[path], value)
			}
		}
	}
	out := make([]map[string]string, len(nodes))
	for i, settings := range nodes {
		out[i] = settings.Published()
		for path, value := range settings {
			if len(distinct[path]) < 2 {
				continue
			}
			if strings.HasPrefix(value, digestPrefix) {
				value = fmt.Sprintf("value %d %s", 1+slices.Index(distinct[path], value), redacted)
			}
			out[i][path] = value
		}
	}
	return out
}

// checkLocalSettings validates node.local_settings.
func (c Config) checkLocalSettings(errs *validator) {
	for _, path := range c.Node.LocalSettings {
		known := configSchema().keys[path] != nil || path != "" && configSchema().sectionByPath[path] != nil
		errs.failIf(!known, "node.local_settings", "%q is neither a setting nor a section; use a name such as smtpd.greet_wait or portal%s", path, removedNamesHint)
	}
}
