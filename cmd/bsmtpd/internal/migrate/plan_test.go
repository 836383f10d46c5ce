package migrate

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"path"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/directory"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/postfix"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
)

// memFS is a host.FS in memory, for the methods that a migration uses.
type memFS struct {
	host.FS
	mem vfs.FS
}

func (m memFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	return m.mem.Open(name, opts...)
}
func (m memFS) Stat(name string) (vfs.FileInfo, error) { return m.mem.Stat(name) }
func (m memFS) List(name string) ([]string, error)     { return m.mem.List(name) }

// zone answers MX, address and TLSA queries.
type zone struct{ host.DNS }

func (zone) MX(_ context.Context, name string) ([]*net.MX, bool, error) {
	switch name {
	case "backup.example":
		return []*net.MX{{Host: "primary.example.", Pref: 10}, {Host: "mx.old.example.", Pref: 20}, {Host: "worse.example.", Pref: 30}}, false, nil
	case "moved.example", "filter.example", "shop.co.example":
		return []*net.MX{{Host: "mx1.provider.example.", Pref: 10}}, false, nil
	case "down.example":
		return nil, false, errors.New("timeout")
	}
	return nil, false, host.NotFoundError(name, host.ErrNoRecord)
}

func (zone) TLSA(_ context.Context, name string) ([]host.TLSA, bool, error) {
	if name == "_25._tcp.dane.example" {
		return make([]host.TLSA, 1), true, nil
	}
	return nil, false, host.NotFoundError(name, host.ErrNoRecord)
}

func (zone) Addrs(_ context.Context, name string) ([]netip.Addr, bool, error) {
	if name == "nine.example" {
		return []netip.Addr{netip.MustParseAddr("192.0.2.9")}, false, nil
	}
	return nil, false, host.NotFoundError(name, host.ErrNoRecord)
}

func (zone) CNAME(_ context.Context, name string) (string, bool, error) { return name, false, nil }

// planFiles plans a configuration for a server with only the existing accounts. text is main.cf, followed by other
// files that each start with a line "-- NAME". The files queue, accept, accounts, plan and mailbox-route stand for those
// flags, and smarthost for the server's setting.
func planFiles(t *testing.T, text string, existing ...mail.Login) (*Plan, *Changes, error) {
	t.Helper()
	files, opts := memFS{mem: vfs.NewMem()}, Options{DNS: zone{}, Headroom: 10 << 20, Maildirs: []string{"/old/home/%n"}}
	server := &Server{ProviderDomains: []mail.Domain{"provider.example", "provider2.example"}, accounts: map[mail.Login]wire.Account{}}
	for _, login := range existing {
		server.accounts[login] = wire.Account{Login: login}
	}
	var accepted []string
	for part := range strings.SplitSeq("main.cf\ncompatibility_level = 3.6\nmyhostname = mx.old.example\n"+text, "\n-- ") {
		name, content, _ := strings.Cut(part, "\n")
		name = path.Join("/old", name)
		if files.mem.MkdirAll(path.Dir(name), 0o755) != nil {
			continue
		}
		if f, err := files.mem.Create(name, vfs.WriteCategoryUnspecified); err == nil {
			f.Write([]byte(content))
			f.Close()
		}
		var err error
		switch path.Base(name) {
		case "queue":
			opts.Queue = postfix.ReadQueue(strings.NewReader(content), name)
		case "accept":
			accepted = strings.Fields(content)
		case "accounts":
			opts.Accounts, err = ReadAccountTable(strings.NewReader(content), name, nil)
		case "mailbox-route":
			opts.MailboxRoute, err = nexthop.Parse(content)
		case "plan":
			opts.Plan, err = ParsePlan(content)
		case "smarthost":
			server.smarthost, err = nexthop.Parse(content)
		}
		if err != nil {
			return nil, nil, err
		}
	}
	cfg, err := postfix.Load(files, "/old")
	if err != nil {
		return nil, nil, err
	}
	opts.FS = files
	cfg.Accept(accepted)
	plan, err := NewPlan(t.Context(), cfg, server, opts)
	if err != nil {
		return nil, nil, err
	}
	changes, err := Compare(t.Context(), plan, server, false)
	return plan, changes, err
}

func TestPlan(t *testing.T) {
	for _, c := range []struct{ name, files, want string }{
		{"routes", `relay_domains = a.example b.example c.example d.example e.example f.example g.example
parent_domain_matches_subdomains =
transport_maps = hash:/etc/postfix/transport
relayhost = [hub.example]:submission
-- master.cf
slow unix - - n - 1 smtp
  -o smtp_fallback_relay=[second.example]
uucp unix - n n - - pipe argv=uux
-- transport
A.example smtp:[192.0.2.1]:2525 # comment
b.example slow:[IPv6:2001:db8::1]
c.example uucp:c
d.example error:gone
e.example :[one.example], [two.example]
f.example smtp:[mx.old.example]
boss@a.example smtp:[home.example]
remote.example smtp:[other.example]`, `
add domain a.example: account a.example, kind push, route 192.0.2.1:2525$
route 2001:db8::1, fallback route second.example$
c.example, kind push, route none
transport:3: problem: c.example has no route
!add domain d.example
route one.example, fallback route two.example$
transport:6: problem: f.example has no route, because its next hop is the old server
g.example, kind push, route hub.example:587$
add route boss@a.example: home.example$
transport:8: problem: the transport of remote.example
{route: "other.example", domains: [remote.example]}
configure delivery.smarthost: hub.example:587`},

		{"MX lookups", `relay_domains = backup.example moved.example a.example b.example c.example
transport_maps = inline:{a.example=smtp:filter.example:26, b.example=smtp:host.example, c.example=smtp:down.example}`, `
backup.example, kind push, route primary.example, backup MX, with subdomains
moved.example, kind push, route none
a.example, kind push, route mx1.provider.example:26
b.example, kind push, route host.example
problem: c.example has no route, because the MX records of down.example could not be read`},

		{"subdomains", `relay_domains = .only.example both.example .both.example split.example .split.example exact.example
parent_domain_matches_subdomains =
transport_maps = inline:{.only.example=:[o], .both.example=:[b], both.example=:[b], own.both.example=:[own], split.example=:[s], .split.example=:[t], *=:[rest]}`, `
only.example, kind push, route o, with subdomains
account both.example, kind push, route b, with subdomains
own.both.example, kind push, route own, with subdomains
problem: subdomains of split.example cannot have another route
exact.example, kind push, route rest$`},

		{"recipient lists", `relay_domains = a.example b.example c.example
relay_transport = relay:[hub]
relay_recipient_maps = inline:{Anna@a.example=OK, bert@b.example=OK}, inline:{@b.example=OK, carl@a.example=OK, dirk@c.example=OK}, pcre:/etc/postfix/re
-- re
/^x.*@c\.example$/ OK`, `
add recipients a.example: 2: anna@a.example carl@a.example
a.example, kind push, route hub$
!recipients b.example
!recipients c.example
re:1: problem`},

		{"an unreadable table restricts nothing", `relay_domains = a.example
relay_recipient_maps = inline:{anna@a.example=OK}
transport_maps = ldap:/etc/postfix/t.cf inline:{a.example=:[a]}
virtual_mailbox_domains = box.example
virtual_mailbox_maps = inline:{bert@box.example=x}
virtual_alias_maps = mysql:/etc/postfix/aliases.cf`, `
!add recipients
main.cf:8: problem: virtual_alias_maps: mysql:/etc/postfix/aliases.cf cannot be read
a.example, kind push, route none
account box.example, kind catch-all
mailbox bert@box.example: account box.example`},

		{"mailboxes", `virtual_mailbox_domains = one.example two.example all.example provider.example
virtual_mailbox_maps = hash:/etc/postfix/boxes
virtual_mailbox_base = /old/mail
virtual_alias_maps = hash:/etc/postfix/virtual
-- boxes
anna@one.example a/
shared@one.example a/
bert@two.example b/
carl@two.example c/
dirk@all.example d/
eva@provider.example e/
-- virtual
anna@one.example anna@one.example, Anna@Remote.Example
bert@two.example bert@two.example bert@remote.example
@two.example carl@two.example
@all.example dirk@all.example
info@provider.example eva@provider.example
alias.example anything
@alias.example @one.example
list@alias.example a@r.example b@r.example c@r.example d@r.example e@r.example f@r.example
  g@r.example h@r.example i@r.example j@r.example k@r.example
-- mail/a/new/1,W=3000000
-- mail/a/.Sent/cur/2,S=1,W=4000000:2,S
`, `
account anna_one.example: quota 17MiB, mailbox of anna@one.example
domain one.example: account anna_one.example, kind mailbox, addresses anna shared$
forward anna@one.example: to Anna@remote.example and keeps a copy
!shared_one
domain two.example: account two.example, kind mailbox$
forward bert@two.example: to bert@remote.example and keeps a copy$
forward @two.example: to carl@two.example
domain all.example: account dirk_all.example, kind catch-all
!forward @all.example
!domain provider.example
add account eva:
forward info@provider.example: to eva@provider.example
forward @alias.example: to @one.example
virtual:8: problem: list@alias.example is not forwarded
forward list@alias.example: to alias.example@provider.example$`},

		{"Unix users", `mydestination = $myhostname, localhost, old.example
virtual_alias_domains = a.example
virtual_alias_maps = inline:{info@a.example=root, bugs@a.example=tracker@localhost}
-- aliases
root: jan, piet
piet: piet, piet@remote.example
tracker: "|/usr/bin/track --to x@y"`, `
forward info@a.example: to jan@old.example piet@old.example piet@remote.example
problem: bugs@a.example is not forwarded, because bsmtpd does not deliver to commands
account old.example, kind catch-all
mailbox jan@old.example: account old.example, login jan,
problem: local_recipient_maps: unix:passwd.byname cannot be read
!domain mx.old.example`},

		{"aliases without a domain apply to myorigin", `myorigin = a.example
virtual_alias_maps = inline:{a.example=x, sales=s@remote.example, john.doe=j@remote.example, o'neil=o@remote.example}`, `
forward sales@a.example: to s@remote.example
forward john.doe@a.example: to j@remote.example
!add domain john.doe
!problem`},

		{"exported Unix users", `mydestination = old.example
-- passwd.byname.export
jan
-- aliases
sales: jan`, `
account old.example, kind mailbox$
login jan, quota 10MiB, aliases sales@old.example$
!add forward
!problem`},

		{"a catch-all alias with exceptions in a relayed domain", `relay_domains = a.example
relay_transport = relay:[a]
virtual_alias_domains =
virtual_alias_maps = inline:{@a.example=rest@remote.example, anna@a.example=anna@a.example}`, `
!add forward
problem: the alias @a.example is not translated`},

		{"the queue", `relay_domains = a.example
relay_transport = relay:[a]
relay_recipient_maps = inline:{anna@a.example=OK}
virtual_mailbox_maps = inline:{box.example=x, bert@box.example=b/, carl@box.example=c/}
virtual_alias_maps = inline:{{bert@box.example = bert@box.example, b@remote.example}}
smtpd_sender_restrictions = inline:{spam.example=REJECT}
-- queue
{"queue_name":"deferred","message_size":60000000,"recipients":[{"address":"anna@a.example"},{"address":"gone@a.example"},{"address":"x@remote.example"}]}
{"queue_name":"hold","message_size":5000000,"recipients":[{"address":"bert+x@box.example"},{"address":"gone@box.example"}]}`, `
account a.example: quota 68MiB
login bert_box.example, quota 15MiB
login carl_box.example, quota 10MiB
account box.example, kind mailbox, addresses gone
postpone recipients a.example
postpone sender spam.example
postpone forward bert@box.example
!add forward bert@box.example
configure smtpd.max_message: 58MiB
messages on hold: 1
in other domains: 1`},

		{"senders", `relay_domains = a.example
smtpd_sender_restrictions = warn_if_reject check_sender_access inline:{trial.example=REJECT}, check_sender_access hash:/etc/postfix/senders
smtpd_recipient_restrictions = reject_rbl_client key.zone.example,
  check_client_access inline:{192.0.2.1=OK}, check_sender_access inline:{late.example=REJECT}
-- senders
spam.example 550 go away
friend@mixed.example OK
mixed.example REJECT
a.example REJECT
slow.example 450 later
sales@ REJECT
.sub.example REJECT`, `
add sender spam.example: block
add sender friend@mixed.example: allow
senders:3: problem: sender mixed.example is not translated, so its mail is accepted: blocking it would also reject the exception at /old/senders:2
senders:4: problem
senders:5: problem
senders:6: problem
senders:7: problem
!trial.example
!add sender late.example
main.cf:6: problem: blocked senders are not translated (1)
!key.zone`},

		{"networks", `mynetworks = 127.0.0.0/8 [::1]/128 [::ffff:127.0.0.0]/104 !192.0.2.64/26 192.0.2.0/24
  [2001:db8::]/48 office.example 0.0.0.0/0 cidr:/etc/postfix/more !guest.example 10.0.0.0/8
-- more
198.51.100.7 OK`, `
mynetworks-wide: plan paid, relay networks 192.0.2.0/26 192.0.2.128/25 2001:db8::/48$
relay networks 198.51.100.7/32$
main.cf:4: problem: mynetworks: office.example
main.cf:4: problem: mynetworks: 0.0.0.0/0
!10.0.0.0/8
!127.0
configure relay.listen`},

		{"networks that may not relay", "mynetworks = 192.0.2.0/24\nsmtpd_relay_restrictions = reject_unauth_destination", "!add account"},

		{"other parameters", `relayhost = [hub.example]
smtp_sasl_auth_enable = yes
smtp_sasl_password_maps = static:user:secret
ldapsource_bind_pw = secret
always_bcc = archive@remote.example
queue_directory = /var/spool/postfix`, `
configure delivery.smarthost: user@hub.example/require$
configure delivery.smarthost_password_file
main.cf:6: note: ldapsource_bind_pw is unknown
main.cf:7: problem: always_bcc
!secret
!queue_directory`},
	} {
		t.Run(c.name, func(t *testing.T) { checkPlan(t, c.files, c.want) })
	}
}

// checkPlan plans files. Each line of want is text that the plan must contain, or after "!" text that it must not
// contain. "$" ends a line.
func checkPlan(t *testing.T, files, want string, existing ...mail.Login) {
	t.Helper()
	plan, changes, err := planFiles(t, files, existing...)
	if err != nil {
		t.Fatal(err)
	}
	got := report(plan, changes)
	for want := range strings.SplitSeq(strings.TrimSpace(want), "\n") {
		if text, absent := strings.CutPrefix(want, "!"); strings.Contains(got, strings.ReplaceAll(text, "$", "\n")) == absent {
			t.Errorf("want %s", want)
		}
	}
	if t.Failed() {
		t.Log("\n" + got)
	}
}

func report(plan *Plan, changes *Changes) string {
	var b strings.Builder
	for _, c := range changes.List {
		fmt.Fprintf(&b, "%s %s: %s\n", c.Action, c.Object, c.Detail)
	}
	for _, s := range plan.Settings {
		fmt.Fprintf(&b, "configure %s: %s\n", s.Key, s.Value)
	}
	for _, f := range plan.Findings() {
		if f.Name == "" {
			fmt.Fprintf(&b, "%s: note: %s\n", f.Position, f.Text)
		} else {
			fmt.Fprintf(&b, "%s: %s: %s [%s]\n", f.Position, map[bool]string{false: "problem", true: "accepted"}[f.Accepted], f.Text, f.Name)
		}
	}
	return b.String()
}

// Whatever the files contain, the server would accept the planned accounts, mailboxes and domains.
func FuzzPlan(f *testing.F) {
	f.Add("relay_domains = /etc/postfix/t ${x:{.a.example}}\ntransport_maps = hash:/etc/postfix/t pcre:t\nmynetworks = !10.1.0.0/16 10.0.0.0/8\n-- t\na.example :[b]:25\n-- master.cf\ns unix - - n - - smtp -o a=b")
	f.Add("virtual_mailbox_maps = inline:{a.example=x, {o'b@a.example = b/}}\nvirtual_alias_maps = hash:t\nsmtpd_sender_restrictions = hash:t\n-- t\n@a.example root,\n  @b.example\n-- aliases\nroot: root")
	f.Add("relay_domains = a.example\nrelay_transport = s:[h]\nsmtp_tls_policy_maps = inline:{{[h] = secure match=.h:hostname}}\nsmtp_sasl_password_maps = static:u:p\n" +
		"smtpd_client_restrictions = inline:{10.1=REJECT}\nmynetworks = 10.0.0.0/8\n-- master.cf\ns unix - - n - - smtp -o smtp_sasl_auth_enable=yes\n-- accounts\ndomain;account;radius_names\na.example;a;b,c")
	f.Fuzz(func(t *testing.T, text string) {
		plan, _, err := planFiles(t, text)
		if err != nil {
			return
		}
		for login, a := range plan.Accounts {
			record := directory.Account{Login: login, Owner: a.Owner, Quota: 1, SendAs: a.SendAs}
			if a.Owner != "" {
				record.MailAddresses = convertAll[mail.Address](a.Addresses)
			}
			if _, err := directory.CheckAccount(record); err != nil {
				t.Error(err)
			}
		}
		for _, d := range plan.Domains {
			record := directory.Domain{Name: mail.Domain(d.Name), Login: d.Login, Kind: d.Kind, Addresses: d.Addresses, Route: d.Route}
			if _, err := directory.CheckDomain(record); err != nil && d.Login != "" {
				t.Error(err)
			}
		}
	})
}
