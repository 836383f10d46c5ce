package ldapsync

import (
	"cmp"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"encoding/pem"
	"fmt"
	"net"
	"regexp"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/go-ldap/ldap/v3"

	"bsmtpd/filter/ldapsync/sources"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
)

// Limits and defaults of the settings.
const (
	defaultInterval = time.Hour
	minInterval     = time.Minute
	maxInterval     = 24 * time.Hour
	maxSettingBytes = 2000 // of a URL, DN, filter or password
	maxCABytes      = 32 << 10
	maxAttributes   = 20

	ldapPort  = 389
	ldapsPort = 636
)

var attributeName = regexp.MustCompile(`^[A-Za-z][A-Za-z0-9-]{0,99}$`) // RFC 4512 section 1.4

// postfixExpansion matches the placeholders of query_filter in ldap_table(5).
var postfixExpansion = regexp.MustCompile(`%[sudSUD1-9]`)

// checkSettings validates settings and returns their canonical form. An error is a mail.FieldError.
func checkSettings(s sources.Settings) (_ sources.Settings, err error) {
	s.Server.BindDN, s.BaseDN, s.Filter = strings.TrimSpace(s.Server.BindDN), strings.TrimSpace(s.BaseDN), strings.TrimSpace(s.Filter)
	for _, f := range [][2]string{{"url", strings.TrimSpace(s.Server.URL)}, {"bind_dn", s.Server.BindDN}, {"password", string(s.Password)}, {"base_dn", s.BaseDN}, {"filter", s.Filter}} {
		if len(f[1]) > maxSettingBytes || !utf8.ValidString(f[1]) || strings.ContainsFunc(f[1], unicode.IsControl) {
			return s, mail.FieldErrorf(f[0], "must be one line of text of at most %d bytes", maxSettingBytes)
		}
	}
	if s.Server, err = checkServer(s.Server); err != nil {
		return s, err
	}
	if s.Server.BindDN == "" && s.Password != "" {
		return s, mail.FieldErrorf("bind_dn", "a password needs a user, such as bsmtpd@corp.example or cn=bsmtpd,dc=corp,dc=example")
	}
	if _, err := ldap.ParseDN(s.BaseDN); err != nil || s.BaseDN == "" {
		return s, mail.FieldErrorf("base_dn", "enter the DN at which the search starts, such as dc=corp,dc=example")
	}
	if s.Filter != "" {
		if s.Filter[0] != '(' {
			s.Filter = "(" + s.Filter + ")"
		}
		if found := postfixExpansion.FindString(s.Filter); found != "" {
			return s, fmt.Errorf(`filter: %s is not expanded, because one search reads all addresses; use * instead, as in (mail=*), or \25 for a percent sign`, found)
		}
		if _, err := ldap.CompileFilter(s.Filter); err != nil {
			return s, mail.FieldErrorf("filter", "not a valid LDAP filter (RFC 4515); an example is (|(mail=*)(proxyAddresses=*))")
		}
	}
	if len(s.Attributes) > maxAttributes {
		return s, mail.FieldErrorf("attributes", "at most %d are allowed", maxAttributes)
	}
	for _, name := range s.Attributes {
		if !attributeName.MatchString(name) {
			return s, mail.FieldErrorf("attributes", "%.100q is not an attribute name, such as mail", name)
		}
	}
	if s.Interval = cmp.Or(s.Interval, defaultInterval); s.Interval < minInterval || s.Interval > maxInterval {
		return s, mail.FieldErrorf("interval_minutes", "must be between 1 minute and 24 hours")
	}
	return s, nil
}

func checkServer(s sources.Server) (_ sources.Server, err error) {
	u, err := parseURL(s.URL)
	if err != nil {
		return s, err
	}
	s.URL = u.String()
	if s.CA, err = checkCA(s.CA); err != nil {
		return s, err
	}
	s.Fingerprint = s.Fingerprint[strings.LastIndexByte(s.Fingerprint, '=')+1:] // openssl x509 prints a label
	s.Fingerprint = strings.NewReplacer("sha256:", "", ":", "", " ", "").Replace(strings.ToLower(strings.TrimSpace(s.Fingerprint)))
	switch sum, err := hex.DecodeString(s.Fingerprint); {
	case err != nil || len(sum) != 0 && len(sum) != sha256.Size:
		return s, mail.FieldErrorf("fingerprint", "enter the certificate's SHA-256 fingerprint, which has 64 hexadecimal digits; the thumbprint that Windows shows is SHA-1")
	case s.CA != "" && s.Fingerprint != "":
		return s, mail.FieldErrorf("fingerprint", "use either a CA certificate or a fingerprint, and clear the other")
	case s.NoTLS && (u.implicitTLS || s.CA != "" || s.Fingerprint != ""):
		return s, mail.FieldErrorf("no_tls", "needs an ldap:// URL, and no CA certificate or fingerprint")
	case s.NoTLS && s.LoginAddress:
		return s, mail.FieldErrorf("no_tls", "the login address needs TLS, because a dynamic address may already belong to somebody else")
	}
	return s, nil
}

// checkCA returns the certificates in PEM text. It drops other blocks, so that a private key is never stored.
func checkCA(text string) (string, error) {
	if len(text) > maxCABytes {
		return "", mail.FieldErrorf("ca", "at most %d bytes are allowed; give only the CA that issued the server's certificate", maxCABytes)
	}
	var certs []byte
	for block, rest := pem.Decode([]byte(strings.TrimPrefix(text, "\ufeff"))); block != nil; block, rest = pem.Decode(rest) {
		if _, err := x509.ParseCertificate(block.Bytes); err == nil {
			certs = append(certs, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: block.Bytes})...)
		}
	}
	if certs == nil && strings.TrimSpace(text) != "" {
		return "", mail.FieldErrorf("ca", "no certificate found; use PEM format, which Windows calls Base-64 encoded X.509")
	}
	return string(certs), nil
}

// serverURL is a parsed sources.Server.URL.
type serverURL struct {
	host        string
	port        uint16
	implicitTLS bool
}

// parseURL parses [ldap://|ldaps://]HOST[:PORT]. Without a scheme it assumes ldaps, except on the ports for StartTLS.
// Its errors do not quote a URL that may contain a password.
func parseURL(text string) (serverURL, error) {
	const globalCatalogPort = 3268
	scheme, address, found := strings.Cut(strings.ToLower(strings.TrimSpace(text)), "://")
	if !found {
		scheme, address = "", scheme
	}
	address = strings.TrimSuffix(address, "/")
	if address == "" || strings.ContainsAny(address, "/@?") || found && scheme != "ldap" && scheme != "ldaps" {
		return serverURL{}, mail.FieldErrorf("url", "use ldaps://HOST[:PORT], or ldap://HOST[:PORT] for StartTLS; give the user, password and base DN separately")
	}
	route, err := nexthop.Parse(address)
	if err != nil {
		return serverURL{}, mail.FieldErrorf("url", "the host or port is not valid; an example is ldaps://dc1.corp.example:636")
	}
	if scheme == "ldap" || scheme == "" && (route.Port == ldapPort || route.Port == globalCatalogPort) {
		return serverURL{route.Host, cmp.Or(route.Port, ldapPort), false}, nil
	}
	return serverURL{route.Host, cmp.Or(route.Port, ldapsPort), true}, nil
}

func (u serverURL) String() string {
	address := net.JoinHostPort(u.host, strconv.Itoa(int(u.port)))
	if u.implicitTLS {
		return "ldaps://" + address
	}
	return "ldap://" + address
}
