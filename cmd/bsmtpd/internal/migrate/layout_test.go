package migrate

import "testing"

func TestPlanOfUserMailboxes(t *testing.T) {
	const school = `virtual_mailbox_base = /old/mail
virtual_mailbox_domains = s.example t.example
virtual_mailbox_maps = inline:{anna@s.example=a/, bram@s.example=b/, carl@s.example=c/}, hash:more
virtual_alias_maps = hash:virtual
`
	for _, c := range []struct{ name, files, want string }{
		{"aliases and senders", school + `-- more
-- virtual
info@s.example office@s.example
office@s.example Anna@S.example
bram@s.example bram@s.example, anna@s.example
head@s.example bram@s.example
carl@s.example anna@s.example
all@s.example staff@s.example, x@remote.example
staff@s.example info@s.example, carl@s.example
anna@t.example anna@s.example
@s.example anna@s.example`, `
login anna_s.example, quota 10MiB, aliases office@s.example anna@t.example info@s.example, may send as all@s.example staff@s.example$
login bram_s.example, quota 10MiB, may send as head@s.example$
forward bram@s.example: to anna@s.example and keeps a copy$
forward head@s.example: to bram@s.example$
forward carl@s.example: to anna@s.example$
!forward anna@t.example
!forward info@
!forward anna@s.example
!provider.example`},

		{"a shared mailbox bypasses its user's alias", school + `-- more
desk@s.example a/
desk@t.example a/
-- virtual
anna@s.example anna@s.example, anna@remote.example`, `
aliases desk@s.example, also anna_s.example@provider.example$
forward desk@t.example: to anna_s.example@provider.example$`},

		{"more aliases than a mailbox can have", school + "-- more\n-- virtual" + repeat(65, "\nn%02d@s.example anna@s.example"), `
n63@s.example, may send as n64@s.example$
forward n64@s.example: to anna@s.example$`},

		{"the account's own mailbox", school + "-- more\n@t.example rest/\n-- virtual\npostmaster@s.example anna@s.example", `
account s.example has no password, but its mailbox gets its notices and the mail for abuse@s.example;
account t.example has no password, but its mailbox gets its notices and the mail for all other addresses in t.example;`},

		{"a user on another server", school + "transport_maps = inline:{bram@s.example=smtp:[office.example]:26, carl@s.example=error:gone}\n-- more\n-- virtual\ninfo@s.example bram@s.example", `
add route bram@s.example: office.example:26$
forward info@s.example: to bram@s.example$
!mailbox bram@
problem: the transport of carl@s.example`},

		{"Unix users in two domains", `mydestination = a.example b.example
myorigin = b.example
recipient_delimiter = -
-- passwd.byname.export
jan
jan-piet
-- aliases
sales: jan-eu`, `
mailbox jan@b.example: account b.example, login jan, quota 10MiB, aliases jan@a.example sales@a.example sales@b.example$
mailbox jan-piet@b.example
domain a.example: account b.example, kind mailbox$
configure node.recipient_delimiter: "-"
!problem`},

		{"Unix users of the provider's domain", "mydestination = a.example provider.example\n-- passwd.byname.export\njan\n-- aliases", `
add account jan:
forward jan@a.example: to jan@provider.example$
!add mailbox`},

		{"the server's delimiter", school + "recipient_delimiter = +\n-- more\n-- virtual", "!recipient_delimiter\n!propagate"},
		{"tags", school + "recipient_delimiter = +\n-- more\n-- virtual\ninfo@s.example x@remote.example", "note: propagate_unmatched_extensions"},
		{"an unsupported delimiter", school + "recipient_delimiter = %\n-- more\n-- virtual", "problem: s.example becomes a catch-all domain\n!configure"},
		{"no delimiter", school + "-- more\n-- virtual", `configure node.recipient_delimiter: ""`},

		{"single hosts", "mynetworks = 127.0.0.0/8 [::1]/128 192.0.2.7 [2001:db8::7]/128", `
account mynetworks: plan paid, may send as *, relay networks 192.0.2.7/32 2001:db8::7/128$
!problem
!mynetworks-wide`},
		{"a host inside a network", "mynetworks = 192.0.2.0/30 192.0.2.3 [2001:db8::]/48 [2001:db8::7]", `
may send as *, relay networks 192.0.2.3/32$
account mynetworks-wide: plan paid, relay networks 192.0.2.0/31 192.0.2.2/32 2001:db8::/48$
problem: mynetworks: 2001:db8::7 cannot be separated
may hold customers`},
	} {
		t.Run(c.name, func(t *testing.T) { checkPlan(t, c.files, c.want) })
	}
}

func TestUserWithAnAccountKeepsIt(t *testing.T) {
	checkPlan(t, `virtual_mailbox_maps = inline:{s.example=x, anna@s.example=a, bram@s.example=b}
virtual_alias_maps = inline:{info@s.example=anna@s.example, {anna@s.example = anna@s.example, bram@s.example}}`, `
forward anna@s.example: to anna_s.example@provider.example bram@s.example$
forward info@s.example: to anna@s.example$
!mailbox anna@
mailbox bram@s.example: account s.example, login bram_s.example, quota 10MiB$`, "anna_s.example")
}
