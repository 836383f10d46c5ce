package mailbox

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"

	"bsmtpd/host"
	"bsmtpd/mail"
)

// Config configures POP3 and IMAP access. It is the "mailbox" section of the configuration.
type Config struct {
	POP3 POP3 `key:"pop3" doc:"POP3 access to the mailbox and the queue, intended for servers and connectors that fetch mail."`
	IMAP IMAP `key:"imap" doc:"IMAP access to the mailbox and its folders. The queue appears as the folder Waiting."`

	TLSCert string `key:"tls_cert" path:"read" default:"" doc:"PEM certificate chain file. Empty: use smtpd.tls_cert, or else the ACME certificate. Without a certificate, only clients in plaintext_auth_networks can log in."`
	TLSKey  string `key:"tls_key" path:"read" default:"" doc:"PEM private key file for tls_cert."`
	host.ECDSAFiles

	LegacyTLS     bool     `key:"legacy_tls" default:"false" doc:"Allow TLS 1.0, TLS 1.1 and ciphers without forward secrecy for POP3 and IMAP, for legacy mail clients and connectors. An attacker who records such a connection may recover the password and the mail later. Modern clients are not affected."`
	PlaintextFrom []string `key:"plaintext_auth_networks" default:"127.0.0.0/8,::1/128" reload:"yes" doc:"IP addresses and networks allowed to log in without TLS, such as your own access network if customers run legacy connectors."`
	Proxies       []string `key:"proxies" default:"" reload:"yes" doc:"IP addresses and networks of load balancers. A PROXY protocol header (v1 or v2) is required from these and not accepted from other clients."`

	MaxConnections int       `key:"max_connections" default:"4000" doc:"Maximum concurrent POP3 and IMAP connections combined. At the limit, an unauthenticated connection is closed to admit a new one."`
	MaxPerAccount  int       `key:"max_per_account" default:"200" reload:"yes" doc:"Maximum concurrent connections per account on this node. Mail clients keep one open for each folder they monitor."`
	MaxMessage     mail.Size `key:"max_message" default:"50MB" reload:"yes" doc:"Maximum size of a message that a customer uploads to a folder."`

	MaxDeletedBytes mail.Size `key:"max_deleted_bytes" default:"1GiB" reload:"yes" doc:"For each account, up to this much mail that the customer has deleted by POP3, IMAP or webmail, or spam that gave way to wanted mail, is kept for spool.trash_retention, so that an operator can restore it. It does not count against the quota; the oldest is evicted first. Use the same value on all nodes. 0: deleted mail is destroyed at once."`
}

// POP3 holds the POP3 listen addresses.
type POP3 struct {
	Listen    []string `key:"listen" default:"127.0.0.1:2110" doc:"Listen addresses (host:port) for POP3 with STLS, usually port 110. Empty: disabled."`
	ListenTLS []string `key:"listen_tls" default:"" doc:"Listen addresses (host:port) for POP3 with implicit TLS, usually port 995."`
	Public    []string `key:"public" default:"" doc:"Public HOST:PORT addresses of POP3, for autoconfig, Autodiscover and customer setup instructions. Port 995 and the ports of listen_tls mean implicit TLS, and others STARTTLS. Empty: node.hostname with the ports of the listeners."`
}

// IMAP holds the IMAP listen addresses.
type IMAP struct {
	Listen    []string `key:"listen" default:"127.0.0.1:2143" doc:"Listen addresses (host:port) for IMAP with STARTTLS, usually port 143. Empty: disabled."`
	ListenTLS []string `key:"listen_tls" default:"" doc:"Listen addresses (host:port) for IMAP with implicit TLS, usually port 993."`
	Public    []string `key:"public" default:"" doc:"Public HOST:PORT addresses of IMAP, for autoconfig, Autodiscover and customer setup instructions. Port 993 and the ports of listen_tls mean implicit TLS, and others STARTTLS. Empty: node.hostname with the ports of the listeners."`
}

// The default listen addresses. They may already be in use by another instance on the same host.
const (
	defaultPOP3 = "127.0.0.1:2110"
	defaultIMAP = "127.0.0.1:2143"
)

// ListenSetting describes one setting that holds listen addresses.
type ListenSetting struct {
	Key         string // configuration key, relative to "mailbox"
	Addresses   []string
	ImplicitTLS bool
}

// ListenSettings returns all POP3 and IMAP listen settings.
func (c Config) ListenSettings() []ListenSetting {
	return []ListenSetting{
		{"pop3.listen", c.POP3.Listen, false}, {"pop3.listen_tls", c.POP3.ListenTLS, true},
		{"imap.listen", c.IMAP.Listen, false}, {"imap.listen_tls", c.IMAP.ListenTLS, true},
	}
}

// KeyRequiringTLS returns the key of the first listen setting on which no customer could log in without a server
// certificate, or "" if there is none.
func (c Config) KeyRequiringTLS() string {
	plaintext, _ := mail.ParseNetworks(c.PlaintextFrom)
	if slices.ContainsFunc(plaintext, func(p netip.Prefix) bool { return !p.Addr().IsLoopback() }) {
		return ""
	}
	for _, p := range c.ListenSettings() {
		for _, a := range p.Addresses {
			name, _, _ := net.SplitHostPort(a)
			if ip, _ := netip.ParseAddr(name); name != "localhost" && !ip.IsLoopback() {
				return p.Key
			}
		}
	}
	return ""
}

// Check reports all invalid settings, each with its configuration key.
func (c Config) Check() error {
	var errs []error
	failIf := func(cond bool, key, format string, args ...any) {
		if cond {
			errs = append(errs, fmt.Errorf(key+": "+format, args...))
		}
	}
	errs = append(errs, host.CheckCertFiles(c.TLSCert, c.TLSKey, c.ECDSAFiles))
	_, err := mail.ParseNetworks(c.PlaintextFrom)
	failIf(err != nil, "plaintext_auth_networks", "%v", err)
	_, err = mail.ParseNetworks(c.Proxies)
	failIf(err != nil, "proxies", "%v", err)
	for _, p := range c.ListenSettings() {
		for _, a := range p.Addresses {
			_, port, err := net.SplitHostPort(a)
			_, perr := strconv.ParseUint(port, 10, 16)
			failIf(err != nil || perr != nil, p.Key, "%q is not allowed; use HOST:PORT, or :PORT for every address", a)
		}
	}
	checkPublic := func(key string, addresses []string) {
		for _, a := range addresses {
			name, port, _ := net.SplitHostPort(a)
			_, err := mail.ParseDomain(name)
			number, perr := strconv.ParseUint(port, 10, 16)
			failIf(err != nil || perr != nil || number == 0, key, "%q is not allowed; use HOST:PORT with a hostname that the certificate covers", a)
		}
	}
	checkPublic("pop3.public", c.POP3.Public)
	checkPublic("imap.public", c.IMAP.Public)
	failIf(c.MaxConnections < 1 || c.MaxConnections > 1e6, "max_connections", "%d is not allowed; use 1 to 1000000", c.MaxConnections)
	failIf(c.MaxPerAccount < 1, "max_per_account", "%d is not allowed; use 1 or more", c.MaxPerAccount)
	failIf(c.MaxMessage < 64<<10 || c.MaxMessage > 500<<20, "max_message", "%s is not allowed; use 64KiB to 500MiB", c.MaxMessage)
	return errors.Join(errs...)
}

// settings is an immutable Config with its networks parsed.
type settings struct {
	Config
	plaintext, proxies networks
}

func newSettings(c Config) *settings {
	s := &settings{Config: c}
	s.plaintext, _ = mail.ParseNetworks(c.PlaintextFrom) // already validated by Check
	s.proxies, _ = mail.ParseNetworks(c.Proxies)
	return s
}

type networks []netip.Prefix

func (n networks) contains(a netip.Addr) bool {
	for _, p := range n {
		if p.Contains(a) {
			return true
		}
	}
	return false
}
