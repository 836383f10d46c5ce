package acme

import (
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	acmeapi "github.com/mholt/acmez/v3/acme"

	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

// LetsEncrypt is the directory URL of Let's Encrypt.
const LetsEncrypt = "https://acme-v02.api.letsencrypt.org/directory"

const (
	http01    = acmeapi.ChallengeTypeHTTP01
	tlsALPN01 = acmeapi.ChallengeTypeTLSALPN01
	dns01     = acmeapi.ChallengeTypeDNS01

	maxNames   = 100 // in one certificate, including the hostname
	maxDNSWait = 10 * time.Minute
)

// Config is the "acme" section of the configuration.
type Config struct {
	Directory string   `key:"directory" path:"no" default:"" doc:"Directory URL of the certificate authority (CA), such as https://acme-v02.api.letsencrypt.org/directory for Let's Encrypt. Setting it accepts that CA's terms of service. Empty: ACME is disabled."`
	Email     string   `key:"email" default:"" doc:"Contact address, given to the CA when the account is created. Some CAs require one."`
	Names     []string `key:"names" default:"" doc:"Hostnames that the certificate covers in addition to node.hostname, such as a name that all nodes share. A wildcard (*.example.com) needs dns_hook."`
	CAFile    string   `key:"ca_file" path:"read" default:"" doc:"PEM file of additional root certificates to trust when connecting to the directory, for a private CA."`
	ECDSA     bool     `key:"ecdsa" default:"false" doc:"Also order an ECDSA certificate, and present it to clients that support it, which takes far less CPU time than RSA. Add its key to any TLSA records and pins first; see \"bsmtpd check-config --tlsa\"."`

	Challenges []string `key:"challenges" default:"" doc:"Challenge types to try, in order: http-01, tls-alpn-01 or dns-01. Empty: dns-01 if dns_hook is set, otherwise http-01 and then tls-alpn-01."`
	Listen     []string `key:"listen" default:":80" doc:"Listen addresses (host:port) for http-01. The CA connects to port 80. They are opened only if that challenge is used, and also serve autoconfig and Autodiscover."`
	ListenTLS  []string `key:"listen_tls" default:"" doc:"Listen addresses (host:port) for tls-alpn-01. The CA connects to port 443. Leave this empty if api.address is on that port and uses the ACME certificate, because it then answers the challenge."`
	HTTPS      string   `key:"https" default:"auto" doc:"Whether api.address uses the ACME certificate when api.tls_cert is empty: always, never (behind a reverse proxy), or auto, which means unless it is a loopback address."`

	DNSHook string        `key:"dns_hook" path:"no" default:"" doc:"Command for dns-01, run by /bin/sh outside the sandbox with three arguments appended: present or cleanup, the name of a TXT record, and its value. It must add or remove that record and exit with status 0 within 2 minutes."`
	DNSWait time.Duration `key:"dns_wait" default:"30s" doc:"Time for a record from dns_hook to reach all authoritative name servers, before the CA is asked to look it up."`

	Retry time.Duration `key:"retry_min" default:"5m" doc:"Delay after a failed order. It doubles with each failure, up to 6 hours. SIGHUP retries as soon as the CA allows."`

	EABKeyID   string `key:"eab_key_id" default:"" doc:"Key ID for external account binding (EAB), if the CA requires it."`
	EABKey     string `key:"eab_key" secret:"yes" default:"" doc:"HMAC key for external account binding, in base64url as the CA supplies it."`
	EABKeyFile string `key:"eab_key_file" path:"read" default:"" doc:"File that contains eab_key."`
}

// Enabled reports whether the operator has named a CA.
func (c Config) Enabled() bool { return c.Directory != "" }

// Check reports all invalid settings, each with its configuration key.
func (c Config) Check() error {
	var errs []error
	failIf := func(invalid bool, key, format string, args ...any) {
		if invalid {
			errs = append(errs, fmt.Errorf(key+": "+format, args...))
		}
	}
	u, err := url.Parse(c.Directory)
	failIf(c.Enabled() && (err != nil || u.Scheme != "https" || u.Host == "" || u.User != nil), "directory", "%q is not an https URL; for Let's Encrypt, use %s", c.Directory, LetsEncrypt)
	local, domain, _ := strings.Cut(c.Email, "@")
	_, err = mail.ParseDomain(domain)
	failIf(c.Email != "" && (err != nil || local == "" || strings.ContainsAny(local, " <,:?")), "email", "%q is not a plain email address; use a value such as postmaster@example.com", c.Email)
	failIf(len(c.Names) >= maxNames, "names", "%d names are too many; use at most %d", len(c.Names), maxNames-1)
	for _, name := range c.Names {
		_, err := parseName(name)
		failIf(err != nil, "names", "%v", err)
		failIf(strings.HasPrefix(name, "*.") && !c.uses(dns01), "names", "the wildcard %q needs the challenge dns-01; set dns_hook", name)
	}
	for _, kind := range c.challengeTypes() {
		failIf(kind != http01 && kind != tlsALPN01 && kind != dns01, "challenges", "unknown type %q; use http-01, tls-alpn-01 or dns-01", kind)
	}
	failIf(c.uses(dns01) && strings.TrimSpace(c.DNSHook) == "", "dns_hook", "the challenge dns-01 needs a command that publishes the TXT record")
	checkAddrs := func(key string, addrs []string) {
		for _, a := range addrs {
			_, port, err := net.SplitHostPort(a)
			_, portErr := strconv.ParseUint(port, 10, 16)
			failIf(err != nil || portErr != nil, key, "invalid address %q; use HOST:PORT or :PORT", a)
		}
	}
	checkAddrs("listen", c.Listen)
	checkAddrs("listen_tls", c.ListenTLS)
	failIf(c.HTTPS != "auto" && c.HTTPS != "always" && c.HTTPS != "never", "https", "invalid value %q; use auto, always or never", c.HTTPS)
	failIf(c.DNSWait < 0 || c.DNSWait > maxDNSWait, "dns_wait", "%s is out of range; use 0s to %s", mail.FormatDuration(c.DNSWait), mail.FormatDuration(maxDNSWait))
	failIf(c.Retry < time.Second || c.Retry > maxRetry, "retry_min", "%s is out of range; use 1s to %s", mail.FormatDuration(c.Retry), mail.FormatDuration(maxRetry))
	failIf((c.EABKeyID == "") != (c.EABKey == ""), "eab_key", "eab_key_id and eab_key must be set together")
	_, err = base64.RawURLEncoding.DecodeString(c.eabKey())
	failIf(err != nil, "eab_key", "the key is not in base64url; copy it from the CA again")
	return errors.Join(errs...)
}

// eabKey returns EABKey in unpadded base64url. Some CAs pad it or use the standard alphabet.
func (c Config) eabKey() string {
	return strings.NewReplacer("+", "-", "/", "_", "=", "").Replace(strings.TrimSpace(c.EABKey))
}

// challengeTypes returns the challenge types in the order in which they are tried.
func (c Config) challengeTypes() (types []string) {
	for _, kind := range c.Challenges {
		if kind = strings.ToLower(kind); !slices.Contains(types, kind) {
			types = append(types, kind)
		}
	}
	switch {
	case len(types) > 0:
		return types
	case c.DNSHook != "":
		return []string{dns01}
	}
	return []string{http01, tlsALPN01}
}

func (c Config) uses(kind string) bool { return slices.Contains(c.challengeTypes(), kind) }

// ListenAddrs returns the addresses that are opened for http-01 and for tls-alpn-01.
func (c Config) ListenAddrs() (plain, implicitTLS []string) {
	if c.Enabled() && c.uses(http01) {
		plain = c.Listen
	}
	if c.Enabled() && c.uses(tlsALPN01) {
		implicitTLS = c.ListenTLS
	}
	return plain, implicitTLS
}

// CertificateNames returns the names in the certificate of the node with the given hostname, which comes first.
// They are in lower case and ASCII, without duplicates. A wildcard replaces the names that it covers, because Let's
// Encrypt refuses an order with both. It covers exactly one label (RFC 9525 section 6.3).
func (c Config) CertificateNames(hostname string) (names []string, err error) {
	all := append([]string{hostname}, c.Names...)
	for i, text := range all {
		if all[i], err = parseName(text); err != nil {
			return nil, err
		}
	}
	for _, name := range all {
		if _, parent, _ := strings.Cut(name, "."); slices.Contains(all, "*."+parent) {
			name = "*." + parent
		}
		if !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names, nil
}

// parseName returns a hostname or wildcard in the form that a certificate uses.
func parseName(text string) (string, error) {
	base, wildcard := strings.CutPrefix(text, "*.")
	domain, err := mail.ParseDomain(idn.ToASCII(strings.TrimSuffix(base, ".")))
	name := string(domain)
	if _, notIP := netip.ParseAddr(name); err != nil || notIP == nil || !strings.Contains(name, ".") || strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789-.") != "" {
		return "", fmt.Errorf("a certificate needs a fully qualified hostname such as mx1.example.com, not %q", text)
	}
	if wildcard {
		name = "*." + name
	}
	return name, nil
}
