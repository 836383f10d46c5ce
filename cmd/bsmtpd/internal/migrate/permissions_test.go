package migrate

import "testing"

func TestCustomersKeepTheirPermissions(t *testing.T) {
	const (
		relayed = "relay_domains = hash:transport\ntransport_maps = hash:transport\n"
		school  = "virtual_mailbox_maps = inline:{s.example=x, anna@s.example=x, bram@s.example=x}\n"
	)
	for _, c := range []struct{ name, files, want string }{
		{"hosts", relayed + `mynetworks = 192.0.2.1 192.0.2.2 192.0.2.3 192.0.2.4 192.0.2.9 [2001:db8::1] 10.0.0.0/24
-- transport
a.example :[192.0.2.1]:26, [IPv6:2001:db8::1]
b.example :[192.0.2.2]
c.example :[198.51.100.1]
boss@c.example :[192.0.2.2]
d.example lmtp:inet:[192.0.2.3]
e.example :[192.0.2.9]
f.example :[nine.example]
g.example :[10.0.0.1]`, `
add server 192.0.2.1: account a.example$
add server 2001:db8::1: account a.example$
can no longer send as other hosted domains
!unresolved-routes
relay networks 192.0.2.2/32 192.0.2.3/32 192.0.2.4/32 192.0.2.9/32$
192.0.2.2 relays as account mynetworks, because it is the route of accounts b.example c.example
192.0.2.3 relays as account mynetworks, because no domain of account d.example
192.0.2.4 relays as account mynetworks, because it is no customer's route
!ETRN for a.example
relay server add b.example --name etrn
account set c.example --add-address 198.51.100.1
!add server 10.0.0.1
relay server add g.example 10.0.0.1`},

		{"the provider's hosts", relayed + `mynetworks = 192.0.2.1 192.0.2.2 192.0.2.3
smtp_fallback_relay = [192.0.2.1]
relayhost = [192.0.2.2]
-- transport
a.example :
tickets@a.example :[192.0.2.3]`, "!add server"},

		{"an unresolved route", relayed + "mynetworks = 192.0.2.1\n-- transport\na.example :[192.0.2.1]\nb.example :[gone.example]",
			"(gone.example)\n[unresolved-routes]"},

		{"a fixed address would release withheld mail", relayed + `-- transport
a.example :[192.0.2.1]
b.example uucp:b
-- accounts
domain,account
a.example,a
b.example,a`, "!--add-address\nrelay server add a --name etrn"},

		{"users who stay in Dovecot", school + "smtpd_sasl_auth_enable = yes\n-- mailbox-route\nlmtp://192.0.2.1",
			"[smtpd_sasl_auth_enable]\n!password --import"},

		{"a forwarded domain", school + `virtual_alias_domains = a.example club.example
virtual_alias_maps = inline:{anna@a.example=anna@s.example, info@club.example=anna@s.example}`,
			"domain a.example: account s.example,\ndomain club.example: account club.example,\ngets the mail for info@club.example"},

		{"a host that may not relay", relayed + `mynetworks = !192.0.2.1 192.0.2.1 192.0.2.2
smtpd_client_restrictions = inline:{192.0.2.2=REJECT}
fast_flush_domains =
-- transport
a.example :[192.0.2.1], [192.0.2.2]`, "!add server\n!ETRN"},

		{"a host that is all that remains of a network", relayed +
			"mynetworks = 10.0.0.0/30 10.0.0.0 10.0.0.1\n-- transport\na.example :[10.0.0.1]",
			"add server 10.0.0.1\nmynetworks-wide: plan paid, relay networks 10.0.0.2/31$"},

		{"many hosts", relayed + "mynetworks =" + repeat(70, " 10.0.%d.1") + repeat(65, " 10.1.%d.1") +
			"\n-- transport" + repeat(70, "\nc%d.example :[10.0.%[1]d.1]"),
			"add server 10.0.69.1: account c69.example\n10.1.63.1/32$\nproblem: mynetworks: 10.1.64.1\n!problem: mynetworks: 10.0."},

		{"plans", `relay_domains = a.example b.example c.example
virtual_mailbox_maps = inline:{provider.example=x, eva@provider.example=x}
-- plan
paid
-- accounts
domain,account,plan
a.example,a,
b.example,a,Free
,eva,free
,typo,free`, `
account c.example: quota 10MiB, plan paid$
free plan (2: a eva) have sending limits of 50 recipients
paid plan (1: c.example) have sending limits of 500 recipients
5 recipients per message from other domains, 10 messages in 5 minutes from other domains
[account:typo]`},

		{"limits", school + "smtpd_recipient_limit = 5000\n-- master.cf\n587 inet n - n - - smtpd -o message_size_limit=104857600", `
configure smtpd.max_message: 101MiB
configure relay.max_message: 101MiB
configure mailbox.max_message: 101MiB
smtpd.max_recipients can be at most 1000
Postfix allows 5000 recipients; choose the plan of new accounts with --plan
!allowance`},
		{"no size limit", "message_size_limit = 0", "relay.max_message (50MB)\n!configure"},
		{"a huge size limit", "message_size_limit = 2000000000", "configure relay.max_message: 1023MiB"},

		{"many mailboxes", "virtual_mailbox_maps = hash:users\n-- users\ns.example x" + repeat(16, "\nu%d@s.example x"),
			"add allowance s.example: 21 mailboxes with 210MiB$"},

		{"alias domains", school + `virtual_alias_domains = a.example b.example club.example
virtual_alias_maps = hash:virtual
-- virtual
@a.example @b.example
@b.example @s.example
bram@b.example anna@s.example
postmaster@b.example noc@remote.example
chair@club.example bram@s.example
o'neil@club.example bram@s.example
coach@club.example coach@remote.example`, `
domain a.example: account s.example,
domain club.example: account club.example,
aliases bram@b.example, may send as anna@b.example bram@a.example anna@a.example$
login bram_s.example, quota 10MiB$
bsmtpd account set s.example --send-as 'chair@club.example,o'\''neil@club.example'$
bsmtpd mailbox set bram@s.example --send-as 'chair@`},

		{"Sieve", `virtual_mailbox_base = /old/mail
virtual_mailbox_maps = inline:{s.example=x, anna@s.example=a/, bram@s.example=b/Maildir/, carl@s.example=c/}
-- home/anna/.dovecot.sieve
-- mail/b/sieve/away.sieve
-- mail/sieve/global.sieve
-- mail/c/.Lists.sieve/cur/1
`, "--mailbox-route lmtp://HOST [sieve:anna@s.example]\n[sieve:bram@s.example]\n!sieve:carl"},
	} {
		t.Run(c.name, func(t *testing.T) { checkPlan(t, c.files, c.want) })
	}
}
