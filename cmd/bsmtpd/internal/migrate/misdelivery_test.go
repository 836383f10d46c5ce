package migrate

import (
	"fmt"
	"strings"
	"testing"
)

// In each of these configurations, a careless translation would reject, bounce or misdeliver mail without a problem.
func TestPlanDoesNotMisdeliver(t *testing.T) {
	for _, c := range []struct{ name, files, want string }{
		{"display names and comments", `virtual_alias_maps = hash:virtual
-- virtual
a.example x
sales@a.example Jan Jansen <jan@remote.example>, piet@remote.example (Piet, (at) home) "B, b" <b@remote.example>
info@a.example piet@remote.example (Piet) anna@remote.example # and, once, bert`, `
forward sales@a.example: to b@remote.example jan@remote.example$
forward info@a.example: to anna@remote.example piet@remote.example$
!Unix user`},

		{"a destination that only a transport reaches", `virtual_mailbox_maps = inline:{box.example=x, anna@box.example=a, bert@box.example=b, carl@box.example=c}
virtual_alias_maps = hash:virtual
transport_maps = inline:{autoreply.example=vacation:, .internal=smtp:[10.0.0.5], slow.example=smtp:}
-- virtual
anna@box.example anna@box.example, anna#box.example@autoreply.example
boss@box.example boss@exchange.internal
far@box.example x@slow.example
@box.example carl@box.example
alias.example x
@alias.example @mx.old.example`, `
virtual:1: problem: anna@box.example is not forwarded, because anna#box.example@autoreply.example needs the transport at
add mailbox anna@box.example
!forward anna@box.example
virtual:2: problem: boss@box.example is not forwarded
forward boss@box.example: to box.example@provider.example$
forward far@box.example: to x@slow.example
virtual:6: problem: the alias @alias.example is not translated`},

		{"a disabled user's alias to itself", `virtual_mailbox_domains = box.example all.example
virtual_mailbox_maps = inline:{anna@box.example=a, bert@box.example=b, eve@all.example=e, fred@all.example=f}
virtual_alias_maps = hash:virtual
-- virtual
carl@box.example carl@box.example
dora@box.example dora@box.example, dora@remote.example
gina@all.example gina@all.example
@all.example eve@all.example`, `
virtual:1: note: carl@box.example is not translated
forward dora@box.example: to dora@remote.example$
virtual:3: problem: gina@all.example has an alias to itself but no mailbox
!addresses`},

		{"the hostname is the mail domain", "myhostname = shop.example\n-- aliases\n-- passwd.byname.export\njan", "mailbox jan@shop.example"},
		{"the hostname has MX records", "myhostname = shop.co.example\n-- aliases\n-- passwd.byname.export\njan", "mailbox jan@shop.co.example"},
		{"the hostname is unknown", "myhostname = localhost.localdomain\nmydestination = $myhostname $mydomain", "problem: mydomain is not known"},
		{"myorigin's file is missing", "myorigin = /etc/mailname", "problem: myorigin"},
		{"the aliases are missing", "mydestination = old.example\n-- passwd.byname.export\njan", "problem: alias_maps\nkind catch-all"},
		{"two files have the same name", "mydestination = old.example\nalias_maps = hash:/etc/aliases hash:/var/lib/mailman/aliases\n-- aliases\n-- passwd.byname.export\njan",
			"problem: /var/lib/mailman/aliases and /etc/aliases"},
		{"an export failed", "relay_domains = mysql:a.cf mysql:b.cf\n-- a.cf.export\n-- b.cf.export\n# none", "problem: relay_domains: /old/a.cf.export is empty\n!b.cf"},
		{"permit_mx_backup", "smtpd_relay_restrictions = permit_mx_backup reject_rbl key.zone.example reject", "problem: permit_mx_backup\n!key.zone"},

		{"local aliases", `mydestination = old.example
-- passwd.byname.export
jan
piet
-- aliases
postmaster: root
sales: jan
sales+eu: piet`, `
login piet, quota 10MiB, aliases sales+eu@old.example$
login root, quota 10MiB, aliases postmaster@old.example$`},

		{"a Unix user's address has another transport", `mydestination = $myhostname old.example
mailbox_transport = lmtp:inet:store.example:24
transport_maps = inline:{bert@old.example=smtp:[fax.example]}
-- passwd.byname.export
bert
-- aliases
info: bert
fax: bert@old.example`, `
problem: info@old.example is not forwarded, because the user bert has a mailbox on another server, but bert@old.example has
forward fax@old.example: to bert@old.example$`},

		{"local aliases get myorigin", `myorigin = box.example
virtual_mailbox_maps = inline:{box.example=x, admin@box.example=a, bert@box.example=b}
virtual_alias_maps = inline:{abuse@box.example=root@localhost}
-- aliases
root: admin`, `
login admin_box.example, quota 10MiB, aliases abuse@box.example$
!Unix user`},

		{"virtual users in mydestination", `mydestination = a.example b.example
local_transport = virtual
virtual_mailbox_maps = inline:{anna@a.example=a/, anna@b.example=b/}
local_recipient_maps = $virtual_mailbox_maps`, `
domain a.example: account anna_a.example
domain b.example: account anna_b.example
!Unix user`},

		{"namesakes in mydestination", `mydestination = a.example b.example
mailbox_transport = lmtp:unix:private/lmtp
local_recipient_maps = inline:{anna@a.example=x, anna@b.example=x}
alias_maps =`, "problem: anna@a.example and anna@b.example"},

		{"an export without paths", `virtual_mailbox_base = /old/mail
virtual_mailbox_domains = box.example
virtual_mailbox_maps = mysql:boxes
-- boxes.export
anna@box.example
bert@box.example`, "mailbox bert@box.example"},

		{"a mailbox with addresses in several domains", `virtual_mailbox_base = /old/mail
virtual_mailbox_domains = a.example one.example
virtual_mailbox_maps = inline:{@one.example=anna/, anna@one.example=anna/, bert@one.example=bert/, anna@a.example=anna/}`, `
forward anna@a.example: to anna@one.example$
forward @one.example: to anna@one.example$
domain one.example: account one.example
!anna_a.example`},

		{"a Maildir that matches several users", `virtual_transport = lmtp
virtual_mailbox_maps = inline:{a.example=x, b.example=x, anna@a.example=x, anna@b.example=x}
-- home/anna/new/1,W=3000000
`, `
problem: /old/home/anna would be the mailbox of both anna@a.example and anna@b.example
!quota 13MiB`},

		{"one name in two of the provider's domains", `virtual_alias_maps = inline:{provider.example=x, provider2.example=x,
  info@provider.example=a@remote.example, info@provider2.example=b@remote.example,
  sales@provider.example=a@remote.example, sales@provider2.example=sales@provider.example}`, `
problem: info@provider.example and info@provider2.example
!problem: sales`},

		{"nested aliases with too many recipients", "virtual_alias_maps = hash:virtual\n-- virtual\na.example x\nall@a.example" + repeat(6, " part%d@a.example") +
			repeat(6, "\npart%d@a.example"+strings.ReplaceAll(repeat(10, " u%d.N@remote.example"), "N", "%[1]d")), "virtual:2: problem: all@a.example has more than 50\n!problem: part"},
		{"large groups", "virtual_alias_maps = hash:virtual\nrelay_domains = a.example\nrelay_transport = smtp:[mail.a.example]\n-- virtual\n" +
			"all@a.example staff@a.example head@a.example\nstaff@a.example x@remote.example" + repeat(500, " u%d@a.example"),
			"problem: all@a.example has more than 500 members\n!problem: staff"},
		{"too many forwards", "virtual_alias_maps = hash:virtual\n-- virtual\na.example x" + repeat(1001, "\nu%d@a.example x@remote.example"), "problem: account a.example needs 1001 forwards"},
	} {
		t.Run(c.name, func(t *testing.T) { checkPlan(t, c.files, c.want) })
	}
}

func TestUnixUserDoesNotTakeAnExistingAccountSilently(t *testing.T) {
	checkPlan(t, "alias_maps =\nvirtual_alias_maps = inline:{a.example=x, info@a.example=jan}", "problem: account jan already exists", "jan")
}

func TestOnlyUserDoesNotTakeAnExistingAccountSilently(t *testing.T) {
	const files = "virtual_mailbox_maps = inline:{a.example=x, jan@a.example=jan/}"
	checkPlan(t, files, "problem: account jan_a.example already exists", "jan_a.example")
	checkPlan(t, files+"\n-- accounts\ndomain,account\na.example,jan_a.example", "!already exists", "jan_a.example")
}

// repeat formats the numbers below n.
func repeat(n int, format string) string {
	var b strings.Builder
	for i := range n {
		fmt.Fprintf(&b, format, i)
	}
	return b.String()
}
