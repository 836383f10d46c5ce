package config

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"bsmtpd/mail"
)

// privateNetworks cannot be reached from the internet.
const privateNetworks = "127.0.0.0/8 10.0.0.0/8 100.64.0.0/10 169.254.0.0/16 172.16.0.0/12 192.168.0.0/16 ::1/128 fc00::/7 fe80::/10"

// ExposureWarnings lists the metrics and the unencrypted logins that the internet may reach. listenAddrs has the
// bound addresses by setting, as node.Node.ListenAddrs returns them.
//
// Submission and ODMR need no warning, because they never accept a password without TLS.
func ExposureWarnings(c *Config, listenAddrs map[string][]string) (warnings []string) {
	if listener := publicListener(listenAddrs["api.address"]); listener != "" {
		if !c.API.MetricsRequireToken {
			warnings = append(warnings, fmt.Sprintf("/metrics needs no token on %s; set api.metrics_require_token, or set api.address to a private address", listener))
		}
		if c.API.TLSCert == "" && !c.APIUsesACME() {
			subject := "the API accepts"
			if c.Portal.Enabled {
				subject = "the API and the portal accept"
			}
			warnings = append(warnings, fmt.Sprintf("%s passwords and tokens without TLS on %s; set api.tls_cert and api.tls_key, or set api.address to a private address", subject, listener))
		}
	}
	plaintextFrom, _ := mail.ParseNetworks(c.Mailbox.PlaintextFrom) // validated by Check
	i := slices.IndexFunc(plaintextFrom, isPublic)
	if i < 0 {
		return warnings
	}
	for _, protocol := range []string{"POP3", "IMAP"} {
		addrs := listenAddrs["mailbox."+strings.ToLower(protocol)+".listen"]
		listener := publicListener(addrs)
		if listener == "" && len(addrs) > 0 && len(c.Mailbox.Proxies) > 0 {
			listener = "the load balancers in mailbox.proxies"
		}
		if listener != "" {
			warnings = append(warnings, fmt.Sprintf("%s accepts passwords without TLS from the public network %s on %s; remove that network from mailbox.plaintext_auth_networks", protocol, plaintextFrom[i], listener))
		}
	}
	return warnings
}

// PublicMXListener describes how the internet may reach the MX listener at addrs. It returns "" if it cannot.
func PublicMXListener(c *Config, addrs []string) string {
	listener := publicListener(addrs)
	if listener == "" && len(addrs) > 0 && len(c.SMTPD.Proxies) > 0 {
		return "the load balancers in smtpd.proxies"
	}
	return listener
}

// publicListener describes the first public address, or returns "" if there is none. A wildcard
// counts as public even on a host with only private addresses, because NAT may forward to it.
func publicListener(addrs []string) string {
	for _, text := range addrs {
		addrPort, err := netip.ParseAddrPort(text)
		if err != nil { // the admin socket
			continue
		}
		switch addr := addrPort.Addr().Unmap(); {
		case addr.IsUnspecified():
			return fmt.Sprintf("port %d of all addresses", addrPort.Port())
		case isPublic(netip.PrefixFrom(addr, addr.BitLen())):
			return "the public address " + text
		}
	}
	return ""
}

// isPublic reports whether a network contains a public address.
func isPublic(network netip.Prefix) bool {
	for text := range strings.FieldsSeq(privateNetworks) {
		if private := netip.MustParsePrefix(text); private.Bits() <= network.Bits() && private.Contains(network.Addr()) {
			return false
		}
	}
	return true
}
