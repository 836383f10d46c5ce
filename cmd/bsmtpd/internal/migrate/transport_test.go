package migrate

import (
	"strings"
	"testing"
)

func TestTransportsBecomeRoutes(t *testing.T) {
	const relay = "relay_domains = a.example b.example c.example d.example\nparent_domain_matches_subdomains =\n"
	pin := strings.Repeat("AB:", 31) + "AB"
	for _, c := range []struct{ name, files, want string }{
		{"options in master.cf", relay + `transport_maps = inline:{a.example=secure:[a], b.example=wrapped:[b]:smtps, c.example=other:[c], d.example=wrapped:[d]}
-- master.cf
secure unix - - n - - smtp
  -o { smtp_tls_security_level = encrypt }
wrapped unix - - n - - smtp -o smtp_tls_wrappermode=yes -o smtp_tls_security_level=verify
other unix - - n - - smtp -o smtp_tcp_port=2626 -o smtp_tls_security_level=none`, `
route a/require$
route smtps://b:465/verify$
route c:2626/none$
route smtps://d:25/verify$
!problem`},

		{"policies", relay + `transport_maps = inline:{a.example=:[a]:26, b.example=:[b], c.example=:filter.example, d.example=:[d]}
smtp_tls_policy_maps = hash:policy
smtp_tls_CAfile = /etc/ssl/certs/ca-certificates.crt
-- policy
[a]:26 secure
[b] fingerprint match=` + pin + `
.example secure
[d]:25 encrypt`, `
route a:26/verify$
route b/pin=abab
c.example, kind push, route none
policy:3: problem: the route of c.example is not exact, because the certificate must have another name than mx1.provider.example
route d$`},

		{"policies that routes lack", relay + `transport_maps = inline:{a.example=:[a], b.example=:[b], c.example=:[c], d.example=:[dane.example]}
smtp_tls_policy_maps = inline:{[a]=dane-only, {[b] = verify tafile=/ca.pem}, {[c] = encrypt protocols=>=TLSv1.3}}
smtp_tls_security_level = dane
smtp_dns_support_level = dnssec
-- accept
tls:b.example`, `
a.example, kind push, route none
b.example, kind push, route b/verify$
accepted: the route of b.example
c.example, kind push, route none
d.example, kind push, route none
has TLSA records`},

		{"an unreadable policy table", relay + "relay_transport = relay:[hub]\nsmtp_tls_policy_maps = mysql:tls.cf\n-- accept\nsmtp_tls_policy_maps", "!route hub$\n[tls:a.example]"},

		{"the fallback's policy", relay + "relay_transport = relay:[hub]\nsmtp_fallback_relay = [spare]\nsmtp_tls_policy_maps = inline:{[spare]=dane-only}", "!route hub\n[tls:a.example]"},

		{"an address's policy", relay + `relay_transport = relay:[hub]
transport_maps = inline:{boss@a.example=:[x], boss@b.example=lmtp:inet:y:2424, anna@c.example=:, boss@c.example=smtp:, boss@d.example=local:}
smtp_tls_policy_maps = inline:{[x]=dane-only}`, `
a.example, kind push, route hub$
add route boss@a.example: no-route.invalid/require$
[tls:boss@a.example]
add route boss@c.example: no-route.invalid/require$
[route:boss@c.example]
[transport:boss@d.example]
add route boss@b.example: lmtp://y:2424$
!anna@c.example`},

		{"the policy of subdomains", "relay_domains = a.example\ntransport_maps = inline:{a.example=:[a]}\nsmtp_tls_policy_maps = inline:{.a.example=encrypt}", "route none\n[tls:.a.example]"},

		{"the policy of one subdomain", "relay_domains = a.example\ntransport_maps = inline:{a.example=:[a]}\nsmtp_tls_policy_maps = inline:{hr.a.example=encrypt}", "hr.a.example, kind push, route none"},
		{"a subdomain that uses its MX records", "relay_domains = a.example\ntransport_maps = inline:{a.example=:[a], hr.a.example=smtp:}", "[route:hr.a.example]"},
		{"a login that was never sent in plaintext", "relay_domains = a.example\nrelayhost = [hub]\nsmtp_sasl_auth_enable = yes\nsmtp_sasl_password_maps = static:secret:secret\n" +
			"smtp_sasl_security_options =\nsmtp_sasl_mechanism_filter = cram-md5", "smarthost: TOKEN@hub/require$"},
		{"a mistyped table of passwords", "relayhost = [hub]\nsmtp_sasl_auth_enable = yes\nsmtp_sasl_password_maps = apikey:secret", "[login:outbound]\n!secret"},

		{"logins", relay + `transport_maps = inline:{a.example=:[a]:587, b.example=plain:[b], c.example=:[c], d.example=:[d]}
smtp_sasl_auth_enable = yes
smtp_sasl_password_maps = inline:{[a]:587=anna:secret, b=bert@b:secret, d=secret}
-- master.cf
plain unix - - n - - smtp -o smtp_sasl_security_options=noanonymous`, `
route anna@a:587/require$
route bert@b@b/opportunistic$
route c$
[login:d.example]
!secret`},

		{"mailboxes on another server", `mydestination = $myhostname localhost corp.example
mailbox_transport = smtp:[203.0.113.9]
virtual_transport = lmtp:inet:store
virtual_mailbox_domains = box.example
virtual_mailbox_maps = inline:{bert@box.example=x}
virtual_alias_maps = inline:{abuse@box.example=root@localhost}
-- passwd.byname.export
anna
jan
-- aliases
root: anna
jan: jan, jan@remote.example`, `
corp.example, kind push, route 203.0.113.9$
recipients corp.example: 3: anna@corp.example jan@corp.example root@corp.example$
forward root@corp.example: to anna@corp.example$
forward jan@corp.example: to jan@remote.example and keeps a copy$
box.example, kind push, route lmtp://store$
recipients box.example: 2: abuse@box.example bert@box.example$
forward abuse@box.example: to anna@corp.example$
!add mailbox
!problem`},

		{"mailboxes in Dovecot", "virtual_transport = lmtp:unix:private/dovecot-lmtp\nvirtual_mailbox_maps = inline:{box.example=x, bert@box.example=x}", "kind mailbox\n--mailbox-route"},
		{"mailboxes that stay in Dovecot", `virtual_mailbox_base = /mail
virtual_mailbox_maps = inline:{box.example=x, bert@box.example=b/, desk@box.example=b/, all.example=x, @all.example=c/}
-- mailbox-route
lmtp://store`, "kind push, route lmtp://store$\nrecipients box.example: 2\n[mailbox:desk@box.example]\n[mailbox:@all.example]\n!add mailbox"},

		{"a program that stores no mail", `virtual_transport = lists
virtual_mailbox_maps = inline:{box.example=x, bert@box.example=x}
-- master.cf
lists unix - n n - - pipe argv=/usr/lib/mailman/post`, "kind push, route none\n[route:box.example]"},
	} {
		t.Run(c.name, func(t *testing.T) { checkPlan(t, c.files, c.want) })
	}
}

func TestOutboundMailWaitsForItsTLSPolicy(t *testing.T) {
	const base = "mynetworks = 192.0.2.7\nvirtual_alias_maps = inline:{a.example=x, bank@a.example=x@bank.example, shop@a.example=x@shop.example}\n"
	const all, none = "\nto x@bank.example\nto x@shop.example\nadd account mynetworks", "\n!to x@bank.example$\n!to x@shop.example$\n!add account mynetworks"
	const hub = "smtp_tls_security_level = encrypt\nrelayhost = [hub]:587"
	for _, c := range []struct{ name, files, want string }{
		{"all MX hosts", "smtp_tls_security_level = encrypt", "main.cf:5: problem: bsmtpd cannot require TLS" + none},
		{"accepted", "smtp_enforce_tls = yes\n-- accept\ntls:outbound", "!problem:" + all},
		{"a smarthost that is not set yet", hub, "configure delivery.smarthost: hub:587/require$\n[tls:outbound]" + none},
		{"a smarthost that is set", hub + "\n-- smarthost\nhub:587/require", "!problem\n!delivery.smarthost" + all},
		{"one domain", "smtp_tls_policy_maps = inline:{bank.example=secure, shop.example=may}", "[tls:bank.example]\n!to x@bank.example$\nto x@shop.example\n!add account mynetworks"},
		{"one transport", "transport_maps = inline:{bank.example=secure:[bank], shop.example=smtp:}\n-- master.cf\nsecure unix - - n - - smtp -o smtp_tls_security_level=encrypt",
			"{route: \"bank/require\", domains: [bank.example]}\n!to x@bank.example$\nto x@shop.example\n!add account mynetworks\n!transport:shop"},
		{"an accepted transport", "transport_maps = inline:{bank.example=:[bank]}\n-- accept\ntransport", "!problem:" + all},
		{"an accepted login", hub + "\nsmtp_sasl_auth_enable = yes\nsmtp_sasl_password_maps = hash:gone\n-- accept\nlogin", "[tls:outbound]" + none},
		{"an unreadable transport table", "transport_maps = mysql:t.cf\n-- master.cf\nsecure unix - - n - - smtp -o smtp_tls_security_level=encrypt", "[tls:transport_maps]" + none},
		{"no outbound mail", "default_transport = error", "[route:outbound]" + none},
	} {
		t.Run(c.name, func(t *testing.T) { checkPlan(t, base+c.files, c.want) })
	}
}
