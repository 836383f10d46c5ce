package config

import (
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"bsmtpd/filter/probe"
	"bsmtpd/host"
	"bsmtpd/internal/textfile"
)

// maxSecretBytes is the maximum size of a secret file.
const maxSecretBytes = 64 << 10

// dnsblKey is the key of the DNS lists, whose zones may contain an access key. It is also a prefix of the key of
// the domain lists.
const dnsblKey = "filter.lookups.dnsbl"

// privateFileKey matches the keys that name files that must not be world-readable.
var privateFileKey = regexp.MustCompile(`(^|[._])(key_file|tls_key|tls_ecdsa_key|token_file|password_file|credentials_file)$`)

// loadSecrets reads the secrets that are kept in separate files. If a secret key "x" has a sibling "x_file", the
// contents of that file, without trailing white space, become the value of x. Private key files are only checked
// here; the components that use them read them. World-readable files are rejected.
func (l *loader) loadSecrets(root reflect.Value) { l.loadSecretsIn("", l.schema, root) }

func (l *loader) loadSecretsIn(prefix string, s *schema, v reflect.Value) {
	for _, sec := range s.sections {
		for _, k := range sec.keys {
			field := v.FieldByIndex(k.index)
			if k.element != nil {
				for i := range field.Len() {
					l.loadSecretsIn(fmt.Sprintf("%s%s[%d].", prefix, k.path, i), k.element, field.Index(i))
				}
				continue
			}
			if field.Kind() != reflect.String || field.String() == "" {
				continue
			}
			path, name := prefix+k.path, field.String()
			base, isFile := strings.CutSuffix(k.path, "_file")
			switch secret := s.keys[base]; {
			case isFile && secret != nil && secret.secret:
				l.readSecretFile(prefix+base, path, name, v.FieldByIndex(secret.index))
			case privateFileKey.MatchString(k.path):
				l.checkKeyFile(path, name)
			}
		}
	}
}

// checkKeyFile checks a private file that a component reads itself.
func (l *loader) checkKeyFile(key, file string) {
	if err := l.checkPrivateFile(file); err != nil {
		l.addProblem(l.sourceOf(key), key, err.Error())
		return
	}
	switch err := l.checkReadable(file); {
	case err == nil:
	case !l.opts.Starting || !l.isNeededToStart(key):
		l.fileWarnings = append(l.fileWarnings, key+": "+err.Error())
	default:
		l.addProblem(l.sourceOf(key), key, err.Error())
	}
}

// isNeededToStart reports whether the server fails to start without the private file that a key names.
func (l *loader) isNeededToStart(key string) bool {
	isSet := func(path string) bool { return l.root.FieldByIndex(l.schema.keys[path].index).Len() > 0 }
	switch key {
	case "api.tls_key", "api.tls_ecdsa_key":
		return isSet("api.address")
	case "relay.tls_key", "relay.tls_ecdsa_key":
		return isSet("relay.listen") || isSet("relay.listen_tls") || isSet("relay.odmr.listen") || isSet("relay.odmr.listen_tls")
	}
	return !strings.HasSuffix(key, "credentials_file")
}

func (l *loader) readSecretFile(path, fileKey, file string, dst reflect.Value) {
	if dst.String() != "" {
		l.addProblem(l.sourceOf(fileKey), fileKey, fmt.Sprintf("%s is also set; use only one of them", path))
		return
	}
	if err := l.checkPrivateFile(file); err != nil {
		l.addProblem(l.sourceOf(fileKey), fileKey, err.Error())
		return
	}
	data, err := host.ReadFile(l.opts.FS, file, maxSecretBytes)
	if err == nil {
		data, err = textfile.Decode(data)
	}
	var tooLarge *host.LimitError
	switch text := strings.Trim(strings.TrimRight(string(data), " \t\n"), "\n"); {
	case errors.Is(err, host.ErrOutsideSandbox):
		l.sandboxErr = fmt.Errorf("%s: %w", fileKey, err)
	case errors.As(err, &tooLarge):
		l.addProblem(l.sourceOf(fileKey), fileKey, fmt.Sprintf("%s is larger than %d bytes; is it the right file?", file, tooLarge.Limit))
	case err != nil:
		l.addProblem(l.sourceOf(fileKey), fileKey, l.withAccessAdvice(file, err).Error())
	case text == "":
		l.addProblem(l.sourceOf(fileKey), fileKey, file+" is empty; it must contain the secret")
	default:
		dst.SetString(text)
	}
}

// warnings computes the result of Config.Warnings. It omits the RADIUS warnings if there is neither a configuration
// file nor a RADIUS client, so as not to bother users who are only trying the server.
func (l *loader) warnings(c *Config) (out []string) {
	if l.opts.File != "" || len(c.Login.Radius.Clients) > 0 {
		for _, w := range c.Login.Warnings() {
			out = append(out, "login."+w)
		}
	}
	if w := HostnameWarning(c.Node.Hostname); c.Node.Hostname != "" && w != "" {
		out = append(out, "node.hostname: "+w)
	}
	if len(c.Relay.Public) > 0 && c.Relay.TLSCert == "" && !c.hasDefaultCert() {
		out = append(out, "relay.public: customers cannot log in at the advertised address without a TLS certificate; set relay.tls_cert and relay.tls_key")
	}
	if key := c.Mailbox.KeyRequiringTLS(); key != "" && c.Mailbox.TLSCert == "" && !c.hasDefaultCert() {
		out = append(out, "mailbox."+key+": customers cannot log in without a TLS certificate; set mailbox.tls_cert and mailbox.tls_key")
	}
	if c.Backup.IsScheduled() && c.Node.MaxBackupAge > 0 && c.Backup.Interval >= c.Node.MaxBackupAge {
		out = append(out, "backup.interval: the interval is not shorter than node.max_backup_age, so each backup is reported as overdue; raise node.max_backup_age")
	}
	if l.inlineSecret != "" && l.isWorldAccessible(l.opts.File) {
		out = append(out, fmt.Sprintf("%s is world-readable and contains a secret (%s); %s", l.opts.File, l.inlineSecret, l.accessAdvice(l.opts.File)))
	}
	return append(out, l.fileWarnings...)
}

// HostnameWarning returns a warning if hostname is not fully qualified, and "" otherwise. Many servers reject such
// a name in EHLO.
func HostnameWarning(hostname string) string {
	if strings.Contains(strings.Trim(hostname, "."), ".") {
		return ""
	}
	return fmt.Sprintf("%q is not fully qualified, so many servers will reject its mail; use a name such as %[1]s.provider.example", hostname)
}

// recordInlineSecret records the first secret that is written directly in the configuration file.
func (l *loader) recordInlineSecret(k *key, path string, value *yaml.Node) {
	publicZone := strings.HasPrefix(path, dnsblKey) && probe.PublicName(value.Value) == value.Value
	if k.secret && !publicZone && value.Value != "" && l.inlineSecret == "" {
		l.inlineSecret = path
	}
}

// HasSecret reports whether text, the value that a flag gives to the setting at path, may contain a secret.
func HasSecret(path, text string) bool {
	k := configSchema().keys[path]
	if k == nil {
		return true
	}
	v := reflect.New(k.typ).Elem()
	isInvalid := false
	decodeString(v, text, k, func(*yaml.Node, string, string) { isInvalid = true })
	return isInvalid || isRedacted(valueNode(k, v))
}

// isRedacted reports whether n is or contains a redacted value, or a password before a host name.
func isRedacted(n *yaml.Node) bool {
	return hidePassword(n.Value) == redacted || slices.ContainsFunc(n.Content, isRedacted)
}
