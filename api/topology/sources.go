package topology

import (
	"context"
	"fmt"
	"net/netip"
	"strings"
	"time"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
)

func (h *SourceHandler) listSources(ctx context.Context, _ *struct{}) (*endpoint.Response[wire.Sources], error) {
	addrs, missing, unbound, err := h.Addresses.PushSources(ctx)
	if err != nil {
		return nil, err
	}
	addrs, upcoming, err := h.MergeAnnounced(addrs)
	if err != nil {
		return nil, err
	}
	out := wire.Sources{Addresses: []string{}, Snippets: []wire.Snippet{}, Missing: missing}
	if len(addrs) > 0 {
		out.Missing = append(out.Missing, unbound...)
	}
	for _, a := range addrs {
		out.Addresses = append(out.Addresses, a.String())
	}
	if len(addrs) > 0 {
		out.Snippets = Snippets(WithUpcoming(addrs, upcoming))
	}
	for _, a := range upcoming {
		out.Ahead = append(out.Ahead, wire.AnnouncedSource{Address: a.Addr.String(), From: a.From.Std().Format(time.DateOnly)})
	}
	return endpoint.Respond(out), nil
}

// Names of the snippets that block mail from all other hosts.
const (
	PostfixLockdown      = "postfix, later"
	Microsoft365Lockdown = "microsoft365, later"
)

// Snippets returns sample configuration for customers' mail servers and firewalls. It accepts mail only from addrs
// (guarantee B13). It also exempts addrs from the customer's own SPF check, which would otherwise fail because
// every sender's mail arrives from these addresses.
//
// During a migration, senders that have cached the old MX records still deliver legitimate mail directly to the
// customer. Blocking other hosts is therefore a separate step. Where possible, their mail is deferred rather than
// rejected, so that they retry with the new MX records.
func Snippets(addrs []netip.Addr) []wire.Snippet {
	var all, v4, v6, quoted, prefixes, spf []string
	var qmail strings.Builder
	for _, a := range addrs {
		s := a.String()
		all, quoted = append(all, s), append(quoted, `"`+s+`"`)
		prefixes = append(prefixes, netip.PrefixFrom(a, a.BitLen()).String())
		if a.Is4() {
			v4, spf = append(v4, s), append(spf, "ip4:"+s)
			fmt.Fprintf(&qmail, "%s:allow,RBLSMTPD=\"\"\n", s)
		} else {
			v6, spf = append(v6, s), append(spf, "ip6:"+s)
			fmt.Fprintf(&qmail, "# only if tcpserver supports IPv6: %s:allow,RBLSMTPD=\"\"\n", s)
		}
	}
	var postfix, limitExceptions, nft, cisco strings.Builder
	for _, p := range prefixes {
		fmt.Fprintf(&postfix, "%s\tOK\n", p)
		if address, bits, _ := strings.Cut(p, "/"); strings.Contains(address, ":") {
			p = "[" + address + "]/" + bits
		}
		limitExceptions.WriteString(", " + p)
	}
	if len(v4) > 0 {
		fmt.Fprintf(&nft, "nft add rule inet filter input ip saddr { %s } tcp dport 25 accept\n", strings.Join(v4, ", "))
	}
	if len(v6) > 0 {
		fmt.Fprintf(&nft, "nft add rule inet filter input ip6 saddr { %s } tcp dport 25 accept\n", strings.Join(v6, ", "))
	}
	nft.WriteString("nft add rule inet filter input tcp dport 25 drop\n")
	for _, a := range v4 {
		fmt.Fprintf(&cisco, "access-list 125 permit tcp host %s any eq smtp\n", a)
	}
	cisco.WriteString("access-list 125 deny tcp any any eq smtp\naccess-list 125 permit ip any any\n")
	for i, a := range v6 {
		if i == 0 {
			cisco.WriteString("ipv6 access-list BSMTP6\n")
		}
		fmt.Fprintf(&cisco, " permit tcp host %s any eq smtp\n", a)
	}
	if len(v6) > 0 {
		cisco.WriteString(" deny tcp any any eq smtp\n permit ipv6 any any\n")
	}
	list := strings.Join(quoted, ",")
	return []wire.Snippet{
		// In Postfix, OK ends only the restriction list in which it appears, so each list needs the lookup.
		{For: "postfix", Text: "# /etc/postfix/bsmtp_clients.cidr\n" + postfix.String() +
			"# /etc/postfix/main.cf: put your own DNSBL and greylisting checks (reject_rbl_client, check_policy_service) after these entries, in the same list.\n" +
			"# If you also use smtpd_helo_restrictions or smtpd_sender_restrictions, start them with the same check_client_access\n" +
			"smtpd_client_restrictions = permit_mynetworks, permit_sasl_authenticated, " + PostfixClientAccess + "\n" +
			"smtpd_recipient_restrictions = permit_mynetworks, permit_sasl_authenticated, reject_unauth_destination, " + PostfixClientAccess + "\n" +
			"smtpd_client_event_limit_exceptions = $mynetworks" + limitExceptions.String() + "\n"},
		{For: "exim", Text: "# in the main section, before the first \"begin\"\n" +
			"# by default, all but ten messages of a connection wait for the next queue run\nsmtp_accept_queue_per_connection = 0\n" +
			"# at the start of the acl_smtp_rcpt ACL\naccept\n  hosts = <; " + strings.Join(all, " ; ") + "\n  domains = +local_domains : +relay_to_domains\n  verify = recipient\n"},
		{For: "exchange", Text: "# Exchange Management Shell; on Exchange 2010 and older, omit -TransportRole FrontendTransport\nNew-ReceiveConnector -Name \"From provider\" -Usage Custom -TransportRole FrontendTransport -Bindings 0.0.0.0:25 -RemoteIPRanges " + list +
			" -PermissionGroups AnonymousUsers | Add-ADPermission -User \"NT AUTHORITY\\ANONYMOUS LOGON\" -ExtendedRights ms-Exch-Bypass-Anti-Spam\n"},
		{For: "microsoft365", Text: "# Exchange Online PowerShell\nNew-InboundConnector -Name \"From provider\" -ConnectorType Partner -SenderDomains * -SenderIPAddresses " + list +
			" -RestrictDomainsToIPAddresses $false -RequireTls $false -EFSkipLastIP $true\nSet-HostedConnectionFilterPolicy -Identity Default -IPAllowList @{Add=" + list + "}\n"},
		{For: "qmail", Text: "# /etc/tcp.smtp: skip rblsmtpd for these addresses; do not set RELAYCLIENT\n" + qmail.String() +
			"# afterward, run: tcprules /etc/tcp.smtp.cdb /etc/tcp.smtp.tmp < /etc/tcp.smtp\n"},
		{For: "plesk", Text: "# Tools & Settings > Mail Server Settings: add this to the SPF local rules.\n" +
			"# The White List tab does not skip the SPF check, and permits relaying.\n" + strings.Join(spf, " ") + "\n"},
		{For: "kopano", Text: "# Kopano and Zarafa receive mail through a separate mail server, usually Postfix.\n" +
			"# Apply the settings for that server, with these addresses: " + strings.Join(all, " ") + "\n"},
		{For: PostfixLockdown, Text: "# /etc/postfix/bsmtp_clients.cidr: append two days after pointing the MX records to us\n" +
			"0.0.0.0/0\t450 4.7.1 mail for this domain must be sent to its MX\n::/0\t450 4.7.1 mail for this domain must be sent to its MX\n"},
		{For: Microsoft365Lockdown, Text: "# Exchange Online PowerShell: run two days after pointing the MX records to us\n" +
			"# This affects every domain of the tenant: all their MX records must point to us.\n" +
			"Set-InboundConnector -Identity \"From provider\" -RestrictDomainsToIPAddresses $true\n"},
		{For: "nftables", Text: nft.String()},
		{For: "cisco", Text: cisco.String()},
		{For: "fail2ban", Text: "# fail2ban can ban these addresses after five rejected recipients in ten minutes, which stops all your mail.\n" +
			"# /etc/fail2ban/jail.local: add them to every ignoreip that you have, or else use these two lines\n" +
			"[DEFAULT]\nignoreip = 127.0.0.1/8 ::1 " + strings.Join(all, " ") + "\n" +
			"# afterward, run: fail2ban-client reload; fail2ban-client unban " + strings.Join(all, " ") + "\n"},
		{For: "spf", Text: "# All mail reaches your server from these addresses, so an SPF check on your server\n" +
			"# would reject legitimate mail. Exempt these addresses; SPF is checked at the MX.\n" +
			"# policyd-spf: skip_addresses = " + strings.Join(prefixes, ",") + "\n" +
			"# rspamd, local.d/options.inc: local_addrs = [" + list + "];\n" +
			"# SpamAssassin: trusted_networks " + strings.Join(all, " ") + "\n"},
	}
}

// PostfixClientAccess is the Postfix restriction that skips the rest of a restriction list for the provider's
// source IPs.
const PostfixClientAccess = "check_client_access cidr:/etc/postfix/bsmtp_clients.cidr"
