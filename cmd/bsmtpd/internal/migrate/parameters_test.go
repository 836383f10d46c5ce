package migrate

import (
	"strings"
	"testing"
)

// ordinaryServer has the usual settings of a server with Dovecot, a content filter and submission.
const ordinaryServer = `smtpd_banner = $myhostname ESMTP
biff = no
mydestination = $myhostname, localhost
mynetworks = 127.0.0.0/8 [::ffff:127.0.0.0]/104 [::1]/128 192.0.2.7
mailbox_size_limit = 0
mailbox_command = procmail -a "$EXTENSION"
recipient_delimiter = +
inet_interfaces = all
unknown_local_recipient_reject_code = 550
smtpd_tls_cert_file = /etc/ssl/mail.pem
smtpd_tls_security_level = may
smtpd_tls_auth_only = yes
smtp_tls_security_level = may
smtp_tls_CApath = /etc/ssl/certs
smtp_tls_session_cache_database = btree:${data_directory}/smtp_scache
smtpd_sasl_auth_enable = yes
smtpd_recipient_restrictions = permit_mynetworks, permit_sasl_authenticated, reject_unauth_destination, check_client_access inline:{198.51.100.1=OK},
  reject_rbl_client zone.example, check_policy_service inet:127.0.0.1:10023, permit
content_filter = amavis:[127.0.0.1]:10024
receive_override_options = no_address_mappings
virtual_transport = lmtp:unix:private/dovecot-lmtp
virtual_mailbox_maps = inline:{box.example=x, anna@box.example=x}
mua_client_restrictions = permit_sasl_authenticated, reject
-- master.cf
smtp inet n - y - - smtpd
submission inet n - y - - smtpd
  -o syslog_name=postfix/submission -o smtpd_tls_security_level=encrypt -o smtpd_reject_unlisted_recipient=no
  -o smtpd_client_restrictions=$mua_client_restrictions -o milter_macro_daemon_name=ORIGINATING
relay unix - - y - - smtp -o syslog_name=postfix/$service_name
amavis unix - - y - 2 smtp -o smtp_send_xforward_command=yes -o disable_dns_lookups=yes
127.0.0.1:10025 inet n - y - - smtpd -o content_filter= -o mynetworks=127.0.0.0/8 -o receive_override_options=no_unknown_recipient_checks`

func TestUntranslatedSettingsAreProblems(t *testing.T) {
	const relay = "relay_domains = a.example\nrelay_transport = relay:[a]\n"
	for _, c := range []struct{ name, files, want string }{
		{"an ordinary server", ordinaryServer, "add account mynetworks\n!problem\n!unknown,"},
		{"parameters", `always_bcc =
relocated_maps = hash:relocated
smtpd_tls_security_level = encrypt
content_filter = smtp:[scanner.example]
lmtp_generic_maps = hash:generic
future_parameter = 1
unknown_relay_recipient_reject_code = 450
-- accept
relocated_maps`, `
!always_bcc
main.cf:4: accepted: relocated_maps
main.cf:5: problem: smtpd_tls_security_level
[content_filter]
[lmtp_generic_maps]
main.cf:8: note: future_parameter is unknown
[unknown_relay_recipient_reject_code]`},

		{"options", `mynetworks = 192.0.2.7
-- master.cf
smtp inet n - y - - smtpd
  -o smtpd_tls_security_level=encrypt
  -o mynetworks=127.0.0.0/8
cleanup unix n - y - 0 cleanup -o virtual_alias_maps=hash:other -o future_option=1
relay unix - - y - - smtp -o smtp_generic_maps=hash:generic
2525 inet n - y - - smtpd -o smtpd_relay_restrictions=permit_tls_clientcerts,reject`, `
master.cf:2: problem: smtpd_tls_security_level
master.cf:3: problem: mynetworks
!add account mynetworks
[virtual_alias_maps:cleanup]
note: future_option is unknown
[smtp_generic_maps:relay]
[permit_tls_clientcerts]`},

		{"table results", relay + `smtpd_recipient_restrictions = hash:recipients, check_sender_access inline:{{x.example = REDIRECT a@b.example}}, reject_unverified_recipient
header_checks = pcre:headers
-- recipients
postmaster@a.example OK
gone@a.example REJECT
-- headers
/^Subject: a b/ REJECT
/^Subject: c d/i FILTER smtp:[scanner.example]
/^Subject: e/ FILTER smtp:[127.0.0.1]:10024`, `
!recipients:1
recipients:2: problem
[check_sender_access:x.example]
[reject_unverified_recipient]
!headers:1
headers:2: problem: the action FILTER
!headers:3`},

		{"an empty table", "relocated_maps = hash:relocated\n-- relocated\n# none", "!problem"},
		{"a filter that discards", "content_filter = discard:", "[content_filter]"},
		{"a class that requires TLS", "smtpd_restriction_classes = tls\ntls = reject_plaintext_session\nsmtpd_sender_restrictions = inline:{bank.example=tls}", "[check_sender_access:bank.example]"},
		{"a policy server for relaying", "mynetworks = 192.0.2.7\nsmtpd_relay_restrictions = check_policy_service inet:127.0.0.1:1, permit_mynetworks, reject_unauth_destination", "!add account\n[relay:192.0.2.7/32]"},
		{"a client that must log in", "mynetworks = 192.0.2.7\nsmtpd_client_restrictions = inline:{{192.0.2.7 = permit_sasl_authenticated reject}}", "!add account"},
		{"a table that permits relaying", "smtpd_relay_restrictions = check_client_access inline:{192.0.2.7=OK}, reject_unauth_destination", "[check_client_access]"},
		{"a table that the other list overrules", "smtpd_recipient_restrictions = check_client_access inline:{192.0.2.7=OK}, reject_unauth_destination", "!problem"},
		{"a closed server", relay + "smtpd_restriction_classes = closed\nclosed = permit_mynetworks, reject\nsmtpd_client_restrictions = closed", "[smtpd_client_restrictions]\n!unknown"},

		{"networks that Postfix never matches", `mynetworks = hash:hosts cidr:networks 203.0.113.7/24 203.0.113.9
-- hosts
192.0.2.1 OK
192.0.2.2/32 OK
198.51.100.0/24 OK
192.0.2.9
-- networks
192.0.2.3/32 OK
if 192.0.2.4/32
192.0.2.5 OK
endif`, "relay networks 192.0.2.1/32 192.0.2.3/32$\n!mynetworks-wide\nhosts:3: note\n[mynetworks]\n[mynetworks:203.0.113.7/24]"},
		{"clients that a table refuses", `mynetworks = 192.0.2.1 198.51.100.1 203.0.113.1
smtpd_client_restrictions = inline:{192.0.2=REJECT, 203.0.113.1=REJECT}
-- accept
relay:203.0.113.1/32`, "relay networks 198.51.100.1/32 203.0.113.1/32$\n[relay:192.0.2.1/32]"},
		{"a pattern for subdomains that Postfix never matches", "relay_domains = .a.example\nvirtual_alias_domains = .b.example", "!add domain\nnote: .a.example is not translated"},
		{"aliases of a remote domain", "virtual_alias_domains =\nvirtual_alias_maps = inline:{old@remote.example=new@remote.example}", "[alias:@remote.example]"},
	} {
		t.Run(c.name, func(t *testing.T) { checkPlan(t, c.files, c.want) })
	}
}

func TestIncompleteNames(t *testing.T) {
	for _, c := range []struct{ name, files, want string }{
		{"recipients", "myorigin = a.example\nrelay_domains = a.example b.example\nrelay_recipient_maps = inline:{anna=OK, bert@a.example=OK, carl@b.example=OK}",
			"recipients a.example: 2: anna@a.example bert@a.example$\nrecipients b.example: 1"},
		{"mailboxes", "myorigin = a.example\nvirtual_mailbox_maps = inline:{a.example=x, anna=a/, john.doe=j/}", "mailbox anna@a.example\nmailbox john.doe@a.example\n!domain john.doe"},
		{"destinations", "append_dot_mydomain = yes\nvirtual_alias_maps = inline:{a.example=x, anna@a.example=anna@mail, bert@a.example=bert%remote.example}",
			"to anna@mail.old.example$\nto bert@remote.example$"},
		{"a destination that does not exist", "myorigin = a.example\nvirtual_alias_maps = inline:{a.example=x, info@a.example=gone}", "problem: the destination gone@a.example of info@a.example"},
		{"a relay domain that is an alias", "relay_domains = a.example\ntransport_maps = inline:{a.example=smtp:[192.0.2.1]}\nvirtual_mailbox_maps = inline:{b.example=x, anna@b.example=a/}\n" +
			"virtual_alias_maps = inline:{@a.example=@b.example}", "add forward @a.example: to @b.example\n!problem"},
		{"a destination that stays incomplete", "virtual_alias_maps = inline:{a.example=x, anna@a.example=anna@mail}", "[alias:anna@a.example]"},
		{"a Unix user behind a catch-all alias", "mydestination = a.example\nvirtual_alias_maps = inline:{@a.example=jan@a.example}\n-- aliases\n-- passwd.byname.export\njan\npiet",
			"problem: the Unix users and local aliases of a.example"},
		{"an address that is a path", "virtual_mailbox_maps = inline:{a.example=x, anna@a.example=x, x/../anna/.sent@a.example=x}\n-- home/anna/.sent/new/1,W=3000000\n",
			"[mailbox:x/../anna/.sent@a.example]\n!quota 13MiB"},
	} {
		t.Run(c.name, func(t *testing.T) { checkPlan(t, c.files, c.want) })
	}
}

func TestAccountTable(t *testing.T) {
	const base = "relay_domains = a.example b.example c.example d.example\nrelay_transport = relay:[hub]\nvirtual_mailbox_maps = inline:{box.example=x, anna@box.example=x}\n-- accounts\n"
	checkPlan(t, base+"\ufeffDomain;Account;RADIUS names\r\nA.example;Jansen;0201@DSL.example, line2\r\nbox.example;jansen;\r\nb.example;old;line2\r\nc.example;c;old\r\ngone.example;x;", `
domain a.example: account jansen,
mailbox anna@box.example: account jansen,
add radius-names jansen: 0201@dsl.example, line2$
domain b.example: account old,
!add account old
accounts:4: problem: the RADIUS name line2 belongs to another account
accounts:5: problem: the RADIUS name old
[domain:gone.example]
named after the domain: 1, such as d.example`, "old")
	for table, want := range map[string]string{
		"":                          "is empty",
		"domain,login\na.example,a": `accounts:1: column "login"`,
		"domain;account;radius_names\na.example;a;2,01235E+11":      "spreadsheet has rounded",
		"domain,account,plan\na.example,a,gold":                     `accounts:2: plan "gold"`,
		"domain,account,plan\na.example,a,paid\n,a,free":            "accounts:3: line 2 gives account a the paid plan",
		"domain,account\na.example,a b":                             "accounts:2: ",
		"domain,account\na.example,a\na.example,b":                  "accounts:3: line 2 gives a.example to account a",
		"domain,account\nbox.example,b\na.example,anna_box.example": "accounts:3: anna_box.example is the login of a mailbox",
	} {
		if _, _, err := planFiles(t, base+table); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %s", table, err, want)
		}
	}
}
