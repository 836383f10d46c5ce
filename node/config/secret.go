package config

import (
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"strings"

	"go.yaml.in/yaml/v3"

	"bsmtpd/filter/probe"
	"bsmtpd/host"
	"bsmtpd/internal/textfile"
)

// maxSecret bounds a secret file in bytes.
const maxSecret = 64 << 10

// dnsListsKey is the key of the DNS lists, whose zones may contain an access key.
const dnsListsKey = "filter.ask.dnsbl"

// privateName matches the keys that name files only their readers may see.
var privateName = regexp.MustCompile(`(^|[._])(key_file|tls_key|token_file|password_file)$`)

// secrets fills in every secret that stands in a file of its own: where a key
// "x" is secret and has a neighbour "x_file", the file's content, without
// what cannot be seen behind it, becomes the value of x. Files with private keys are only looked at:
// whoever uses them reads them. A file that everybody may read is refused.
func (l *loading) secrets(root reflect.Value) { l.secretsIn("", l.schema, root) }

func (l *loading) secretsIn(prefix string, s *schema, v reflect.Value) {
	for _, sec := range s.sections {
		for _, k := range sec.keys {
			at := v.FieldByIndex(k.index)
			if k.element != nil {
				for i := range at.Len() {
					l.secretsIn(fmt.Sprintf("%s%s[%d].", prefix, k.path, i), k.element, at.Index(i))
				}
				continue
			}
			if at.Kind() != reflect.String || at.String() == "" {
				continue
			}
			path, name := prefix+k.path, at.String()
			base, isFile := strings.CutSuffix(k.path, "_file")
			switch secret := s.keys[base]; {
			case isFile && secret != nil && secret.secret:
				l.secret(prefix+base, path, name, v.FieldByIndex(secret.index))
			case privateName.MatchString(k.path):
				if err := l.private(name); err != nil {
					l.add(l.where(path), path, err.Error())
				}
			}
		}
	}
}

func (l *loading) secret(path, filePath, file string, dst reflect.Value) {
	if dst.String() != "" {
		l.add(l.where(filePath), filePath, fmt.Sprintf("%s is also set; use only one of them", path))
		return
	}
	if err := l.private(file); err != nil {
		l.add(l.where(filePath), filePath, err.Error())
		return
	}
	data, err := host.ReadFile(l.o.FS, file, maxSecret)
	if err == nil {
		data, err = textfile.Decode(data)
	}
	var big *host.LimitError
	switch text := strings.Trim(strings.TrimRight(string(data), " \t\n"), "\n"); {
	case errors.Is(err, host.ErrOutsideSandbox):
		l.outside = fmt.Errorf("%s: %w", filePath, err)
	case errors.As(err, &big):
		l.add(l.where(filePath), filePath, fmt.Sprintf("%s is larger than %d bytes; is it the right file?", file, big.Limit))
	case err != nil:
		l.add(l.where(filePath), filePath, err.Error())
	case text == "":
		l.add(l.where(filePath), filePath, file+" is empty; it must contain the secret")
	default:
		dst.SetString(text)
	}
}

// warnings are those of Config. Who starts a server to try it, without a configuration, is
// not to be bothered with them.
func (l *loading) warnings(c *Config) (out []string) {
	if l.o.File != "" || len(c.Login.Radius.Clients) > 0 {
		for _, w := range c.Login.Warnings() {
			out = append(out, "login."+w)
		}
	}
	if w := NoDomain(c.Node.Hostname); c.Node.Hostname != "" && w != "" {
		out = append(out, "node.hostname: "+w)
	}
	if len(c.Relay.Public) > 0 && c.Relay.TLSCert == "" && c.SMTPD.TLSCert == "" {
		out = append(out, "relay.public: customers cannot log in at the advertised address without a TLS certificate; set relay.tls_cert and relay.tls_key")
	}
	if key := c.Mailbox.KeyRequiringTLS(); key != "" && c.Mailbox.TLSCert == "" && c.SMTPD.TLSCert == "" {
		out = append(out, "mailbox."+key+": customers cannot log in without a TLS certificate; set mailbox.tls_cert and mailbox.tls_key")
	}
	if l.open != "" && l.forAll(l.o.File) {
		out = append(out, fmt.Sprintf("%s is world-readable and contains a secret (%s); run \"chgrp bsmtpd %[1]s && chmod 640 %[1]s\", using the server's group",
			l.o.File, l.open))
	}
	return out
}

// NoDomain is what to do about a host name that many servers do not take in a greeting; empty: nothing.
func NoDomain(hostname string) string {
	if strings.Contains(strings.Trim(hostname, "."), ".") {
		return ""
	}
	return fmt.Sprintf("%q is not fully qualified, so many servers will reject its mail; use a name such as %[1]s.provider.example", hostname)
}

// forAll reports a file that everybody may read or change. A file system in memory has no
// owners, and its permissions say nothing.
func (l *loading) forAll(file string) bool {
	info, err := l.o.FS.Stat(file)
	return err == nil && info.Sys() != nil && info.Mode().Perm()&0o006 != 0
}

// noteSecret remembers a secret that stands in the file itself.
func (l *loading) noteSecret(k *key, path string, value *yaml.Node) {
	publicZone := strings.HasPrefix(path, dnsListsKey) && probe.PublicName(value.Value) == value.Value
	if k.secret && !publicZone && value.Value != "" && l.open == "" {
		l.open = path
	}
}

// private is an error when everybody may read the file, or nobody can.
func (l *loading) private(file string) error {
	info, err := l.o.FS.Stat(file)
	if err != nil {
		return err
	}
	if info.IsDir() {
		return fmt.Errorf("%s is a directory; specify a file", file)
	}
	if l.forAll(file) {
		return fmt.Errorf("%s is world-readable or world-writable; run \"chmod o-rwx %s\"", file, file)
	}
	return nil
}
