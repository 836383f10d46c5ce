package migration

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
)

const (
	oldHostname  = "old.provider.example"
	myDomain     = "provider.example"
	saslUser     = "gateway"
	saslPassword = "correct-horse"

	stranger      = "198.51.100.200" // a client that is never in mynetworks
	ownServer     = "192.0.2.10"     // a client that usually is
	defaultSender = "someone@world.example"
)

// The names that configurations and probes are made of.
var (
	hostedDomains = []string{"shop.example", "eu.shop.example", "bank.example", "eu.bank.example", "box.example", "club.example",
		"alias.example", "office.example", myDomain}
	remoteDomains = []string{"remote.example", "partner.example", "eu.partner.example"}
	senderDomains = []string{"world.example", "spam.example", "bulk.spam.example", "junk.example"}
	nextHops      = []string{"one.hop.example", "two.hop.example", "three.hop.example", "smart.hop.example", "store.hop.example"}

	unixUsers  = []string{"anna", "bert"}
	aliasNames = []string{"info", "sales", "team"}
	localParts = []string{"anna", "Bert", "info", "sales", "team", "unknown", "anna+tag", "info+tag", "anna-tag", "postmaster"}
	clients    = []string{ownServer, "192.0.2.11", "192.0.2.130", "10.1.2.3", "10.1.2.200", "10.1.9.9", "10.2.0.1", "198.51.100.7", "127.0.0.1"}
)

// config is a generated Postfix configuration.
type config struct {
	files    map[string]string   // by name
	indexed  map[string][]string // the tables that postmap and postalias must index
	maildirs []string            // of the virtual mailboxes, relative to mailDir
	aliases  map[string][]string // the targets of each key, in alias_maps and virtual_alias_maps
	origin   string              // the value of myorigin
	domains  []string            // the domains that it may accept mail for
	valid    []string            // the addresses that it is meant to accept
	requests []request
	plan     string // the operator's choice for --plan
}

func (c *config) String() string {
	var b strings.Builder
	for _, name := range slices.Sorted(maps.Keys(c.files)) {
		if text := strings.TrimPrefix(c.files[name], standardServices); text != "" {
			fmt.Fprintf(&b, "--- %s\n%s", name, text)
		}
	}
	return b.String()
}

// probes returns a message for each recipient, for each client and for each sender.
func (c *config) probes() (probes []probe) {
	for _, domain := range append(slices.Clone(c.domains), oldHostname) {
		for _, local := range localParts {
			probes = append(probes, probe{stranger, defaultSender, local + "@" + domain})
		}
	}
	for _, domain := range remoteDomains {
		probes = append(probes, probe{stranger, defaultSender, "friend@" + domain}, probe{ownServer, defaultSender, "friend@" + domain})
	}
	for _, client := range clients[1:] {
		probes = append(probes, probe{client, defaultSender, "friend@" + remoteDomains[0]})
	}
	for _, domain := range senderDomains[1:] {
		for _, local := range []string{"offers", "friend"} {
			probes = append(probes, probe{stranger, local + "@" + domain, c.valid[0]}, probe{ownServer, local + "@" + domain, c.valid[0]})
		}
	}
	return probes
}

// generator makes a configuration. Most of what it writes is what an administrator would; it knows nothing of the results.
type generator struct {
	*config
	r *rand.Rand

	wrapped    bool     // smtp_tls_wrappermode is set in main.cf, so every SMTP next hop needs smtpsPort
	usesTLS    bool     // some next hops may require TLS
	usesLogins bool     // some next hops may require a login
	mustTLS    bool     // smtp_tls_security_level requires TLS
	exactNames bool     // relay_domains does not match subdomains
	hopsInUse  []string // as written, for the keys of smtp_tls_policy_maps
	localNames bool     // mydestination has a domain of its own

	aliasesWholeDomain bool // the school's alias domain has one "@domain" entry
}

func generate(seed uint64) *config {
	g := &generator{r: rand.New(rand.NewPCG(seed, 0)), config: &config{origin: oldHostname,
		files: map[string]string{"master.cf": standardServices}, indexed: map[string][]string{}, aliases: map[string][]string{}}}
	if seed%4 == 0 { // any eight seeds in a row cover both alternatives
		if g.aliasesWholeDomain = seed%8 == 0; g.aliasesWholeDomain {
			g.plan = "paid"
		}
		g.provider()
		return g.config
	}
	g.general()
	g.relayhost()
	if g.percent(50) {
		g.mailboxDomains()
	}
	g.localDomains()
	if g.percent(70) || len(g.valid) == 0 {
		g.relayDomains()
	}
	if g.percent(65) {
		g.virtualAliases()
	}
	g.otherTransports()
	g.tlsPolicies()
	g.mynetworks()
	if g.percent(35) {
		g.senderAccess()
	}
	if g.percent(10) {
		g.untranslatable()
	}
	return g.config
}

func (g *generator) percent(n int) bool { return g.r.IntN(100) < n }

func (g *generator) pick(choices ...string) string { return choices[g.r.IntN(len(choices))] }

// some returns at least one of the choices, in their order.
func (g *generator) some(choices ...string) []string {
	keep := g.pick(choices...)
	return slices.DeleteFunc(slices.Clone(choices), func(s string) bool { return s != keep && g.percent(50) })
}

func (g *generator) set(name, value string) { g.files["main.cf"] += name + " = " + value + "\n" }

// entry adds a line to the table of a parameter. The first entry sets the parameter.
func (g *generator) entry(param, key, value string) {
	if g.files[param] == "" {
		g.set(param, g.table(param))
	}
	if !strings.Contains("\n"+g.files[param], "\n"+key+" ") {
		g.files[param] += key + " " + value + "\n"
	}
}

// table returns the specification of a table in a file with the given name.
func (g *generator) table(name string) string {
	if g.percent(30) {
		return "texthash:" + configDir + "/" + name
	}
	g.indexed["postmap"] = append(g.indexed["postmap"], configDir+"/"+name)
	return "hash:" + configDir + "/" + name
}

// setDomains sets a list of domains, in main.cf or in a table.
func (g *generator) setDomains(param string, domains []string) {
	if g.percent(70) {
		g.set(param, strings.Join(domains, ", "))
		return
	}
	for _, d := range domains {
		g.entry(param, d, "OK")
	}
}

func (g *generator) general() {
	g.set("myhostname", oldHostname)
	if level := g.pick("", "2", "3.6", "3.6"); level != "" {
		g.set("compatibility_level", level)
	}
	g.set("smtpd_relay_restrictions", "permit_mynetworks permit_sasl_authenticated "+g.pick("defer", "reject")+"_unauth_destination")
	if g.percent(85) {
		g.set("recipient_delimiter", g.pick("+", "+", "+", "-", "+-"))
	}
	if g.percent(20) {
		g.set("append_dot_mydomain", g.pick("yes", "no"))
	}
	if g.percent(35) {
		features := g.pick("", "smtpd_access_maps", "relay_domains, transport_maps, smtpd_access_maps")
		g.set("parent_domain_matches_subdomains", features)
		g.exactNames = !strings.Contains(features, "relay_domains")
	}
	g.usesLogins = g.percent(25)
	if g.usesTLS = g.percent(55); !g.usesTLS {
		return
	}
	g.set("smtp_tls_CAfile", caFile)
	level := g.pick("may", "may", "may", "none", "encrypt", "encrypt", "verify", "secure")
	g.set("smtp_tls_security_level", level)
	g.mustTLS = level != "may" && level != "none"
	if g.wrapped = level == "encrypt" && g.percent(30); g.wrapped {
		g.set("smtp_tls_wrappermode", "yes")
	}
}

// hop returns a next hop for an SMTP client with the settings of main.cf.
func (g *generator) hop(host string) string {
	hop := g.pick("["+host+"]", "["+host+"]", "["+host+"]", host)
	if !g.usesTLS && !g.usesLogins && g.percent(25) { // the certificate has no IP addresses
		hop = fmt.Sprintf("[203.0.113.%d]", slices.Index(nextHops, host)+1)
	}
	if port := g.pick("", "", ":25", ":2525", ":587", ":submission"); g.wrapped {
		hop += ":" + smtpsPort
	} else {
		hop += port
	}
	g.hopsInUse = append(g.hopsInUse, hop)
	return hop
}

func (g *generator) relayhost() {
	if !g.wrapped && g.percent(55) && (!g.mustTLS || g.percent(20)) {
		return
	}
	hop := g.hop("smart.hop.example")
	if g.set("relayhost", hop); g.usesLogins && g.percent(80) {
		g.set("smtp_sasl_auth_enable", "yes")
		g.set("smtp_sasl_security_options", "noanonymous")
		g.entry("smtp_sasl_password_maps", hop, saslUser+":"+saslPassword)
	}
}

// service adds an SMTP client with the given options to master.cf, and returns its name.
func (g *generator) service(options ...string) string {
	name := fmt.Sprint("client", strings.Count(g.files["master.cf"], "\nclient")+1)
	g.files["master.cf"] += name + " unix - - n - - smtp\n  -o " + strings.Join(options, "\n  -o ") + "\n"
	return name
}

// transport returns a transport and a next hop on another host.
func (g *generator) transport() string {
	host := g.pick(nextHops[:3]...)
	switch n := g.r.IntN(100); {
	case n < 10:
		return "lmtp:inet:" + g.pick(host, "["+host+"]") + g.pick("", ":"+lmtpPort)
	case n < 20 && !g.wrapped:
		return g.service("smtp_tcp_port=2626") + ":[" + host + "]" + g.pick("", "", ":2525")
	case n < 30 && g.usesLogins:
		hop := g.hop(host)
		return g.service("smtp_sasl_auth_enable=yes", "smtp_sasl_security_options=noanonymous", "smtp_sasl_password_maps=static:"+saslUser+":"+saslPassword) + ":" + hop
	case n < 45 && g.usesTLS:
		return g.service("smtp_tls_security_level="+g.pick("encrypt", "encrypt", "verify", "secure", "may")) + ":" + g.hop(host)
	case n < 57 && g.usesTLS:
		return g.service("smtp_tls_wrappermode=yes", "smtp_tls_security_level="+g.pick("encrypt", "verify")) + ":[" + host + "]:" + smtpsPort
	}
	return g.pick("smtp:", "smtp:", "relay:") + g.hop(host)
}

// storeTransport returns a transport to a mailbox server on another host.
func (g *generator) storeTransport() string {
	return g.pick("lmtp:inet:store.hop.example:"+lmtpPort, "smtp:"+g.hop("store.hop.example"))
}

func (g *generator) relayDomains() {
	domains, hasList := g.some("shop.example", "bank.example"), g.percent(50)
	listed := slices.Clone(domains)
	if g.percent(15) {
		listed = append(listed, g.pick(".", "eu.")+domains[0])
	}
	g.setDomains("relay_domains", listed)
	if g.percent(20) {
		g.set("relay_transport", g.transport())
	}
	for _, d := range domains {
		g.domains = append(g.domains, d, "eu."+d)
		if g.percent(80) {
			transport := g.transport()
			if g.entry("transport_maps", d, transport); g.percent(60) && (!g.exactNames || slices.Contains(listed, "."+d)) {
				g.entry("transport_maps", "."+d, transport)
			}
		}
		if g.percent(12) {
			g.entry("transport_maps", g.pick(".", "eu.", "eu.")+d, g.transport())
		}
		for _, user := range g.some(unixUsers...) {
			if g.valid = append(g.valid, user+"@"+d); hasList {
				g.entry("relay_recipient_maps", user+"@"+d, "OK")
			}
		}
		if hasList && g.percent(25) {
			g.entry("relay_recipient_maps", g.pick("@", "anna@eu.")+d, "OK")
		}
	}
}

func (g *generator) mailboxStore() {
	g.set("virtual_mailbox_base", mailDir)
	g.set("virtual_uid_maps", fmt.Sprint("static:", mailUID))
	g.set("virtual_gid_maps", fmt.Sprint("static:", mailUID))
}

func (g *generator) mailbox(user, domain string) {
	g.entry("virtual_mailbox_maps", user+"@"+domain, domain+"/"+user+"/")
	g.valid = append(g.valid, user+"@"+domain)
	g.maildirs = append(g.maildirs, domain+"/"+user)
}

func (g *generator) mailboxDomains() {
	domains := g.some("box.example", "club.example")
	g.setDomains("virtual_mailbox_domains", domains)
	g.mailboxStore()
	if g.percent(30) {
		g.set("virtual_transport", g.storeTransport())
	}
	for _, d := range domains {
		users := g.some(unixUsers...)
		for _, user := range users {
			g.mailbox(user, d)
		}
		if g.percent(15) {
			g.entry("virtual_mailbox_maps", g.pick("@", "team@")+d, d+"/"+users[0]+"/")
		}
	}
	g.domains = append(g.domains, domains...)
}

// localDomains sets mydestination, the tables of local(8), and myorigin.
func (g *generator) localDomains() {
	if g.localNames = g.percent(45); !g.localNames {
		g.set("mydestination", g.pick("", "localhost"))
		g.set("alias_maps", "")
		g.set("local_recipient_maps", "")
		if len(g.domains) > 0 && g.percent(50) {
			g.origin = g.pick(g.domains...)
			g.set("myorigin", g.origin)
		}
		return
	}
	domains := g.some("office.example", myDomain)
	g.set("mydestination", "$myhostname, localhost, "+strings.Join(domains, ", "))
	if g.domains = append(g.domains, domains...); g.percent(60) {
		g.origin = g.pick(g.domains...)
		g.set("myorigin", strings.Replace(g.origin, myDomain, "$mydomain", 1))
	}
	if g.percent(30) {
		g.set(g.pick("mailbox_transport", "mailbox_transport", "local_transport"), g.storeTransport())
	}
	if g.percent(50) {
		g.files["passwd.byname.export"] = strings.Join(unixUsers, "\n") + "\n"
	} else {
		g.files["users"] = strings.Join(unixUsers, " OK\n") + " OK\n"
		g.set("local_recipient_maps", g.table("users")+" $alias_maps")
	}
	g.set("alias_maps", "hash:"+configDir+"/aliases")
	g.indexed["postalias"] = []string{configDir + "/aliases"}
	names := slices.Clone(unixUsers)
	for _, name := range append(g.some(aliasNames...), "postmaster") {
		targets := g.targets(names)
		g.files["aliases"] += name + ": " + strings.Join(targets, ", ") + "\n"
		g.aliases[name], names = targets, append(names, name)
	}
	for _, d := range domains {
		for _, name := range names[:len(names)-1] {
			g.valid = append(g.valid, name+"@"+d)
		}
	}
}

// targets returns the targets of an alias: remote addresses, the addresses generated so far, and names without a domain.
func (g *generator) targets(names []string) (targets []string) {
	for range 1 + g.r.IntN(2) {
		switch n := g.r.IntN(100); {
		case n < 50 && len(names) > 0:
			targets = append(targets, g.pick(names...))
		case n < 80 && len(g.valid) > 0:
			targets = append(targets, g.pick(g.valid...))
		default:
			targets = append(targets, "friend@"+g.pick(remoteDomains...))
		}
	}
	return slices.Compact(targets)
}

func (g *generator) virtualAliases() {
	const param = "virtual_alias_maps"
	domains := slices.DeleteFunc(slices.Clone(g.domains), func(d string) bool { return strings.HasPrefix(d, "eu.") })
	add := func(key string, targets []string) {
		g.entry(param, key, strings.Join(targets, ", "))
		g.aliases[key] = append(g.aliases[key], targets...)
	}
	var names []string // the valid addresses that myorigin or append_dot_mydomain completes
	for _, address := range g.valid {
		if local, domain, _ := strings.Cut(address, "@"); domain == g.origin || g.origin == oldHostname && g.localNames && slices.Contains(unixUsers, local) {
			names = append(names, local)
		}
	}
	if g.localNames && g.percent(20) {
		names = append(names, "anna@old", "bert@localhost")
	}
	if g.percent(50) {
		if g.percent(50) {
			g.setDomains("virtual_alias_domains", []string{"alias.example"})
		} else {
			g.entry(param, "alias.example", "anything")
		}
		add("info@alias.example", g.targets(names))
		g.domains, domains, g.valid = append(g.domains, "alias.example"), append(domains, "alias.example"), append(g.valid, "info@alias.example")
	}
	for range 1 + g.r.IntN(4) {
		domain, name, targets := g.pick(domains...), g.pick(aliasNames...), g.targets(names)
		switch n, own := g.r.IntN(100), g.pick(g.valid...); {
		case n < 12:
			add(name, targets)
		case n < 17:
			add("@"+domain, targets)
		case n < 20:
			add("@"+domain, []string{"@" + g.pick(domains...)})
		case n < 40:
			add(own, append([]string{own}, slices.DeleteFunc(targets, func(s string) bool { return s == own })...))
		default:
			add(name+"@"+domain, targets)
			g.valid = append(g.valid, name+"@"+domain)
		}
	}
}

// otherTransports adds transports for one address, for a remote domain and for all other mail.
func (g *generator) otherTransports() {
	if g.percent(20) {
		g.entry("transport_maps", g.pick(g.valid...), g.transport())
	}
	if g.percent(5) {
		g.entry("transport_maps", g.pick("partner.example", ".partner.example"), g.transport())
	}
	if g.percent(6) {
		g.entry("transport_maps", "*", g.transport())
	}
}

func (g *generator) tlsPolicies() {
	if !g.usesTLS || g.wrapped || g.percent(55) {
		return
	}
	keys := slices.Concat(g.hopsInUse, g.hopsInUse, g.domains[:1], []string{"partner.example", ".hop.example", "one.hop.example"})
	for range 1 + g.r.IntN(2) {
		g.entry("smtp_tls_policy_maps", g.pick(keys...), g.pick("none", "may", "encrypt", "encrypt", "verify", "secure"))
	}
}

func (g *generator) mynetworks() {
	items := []string{"127.0.0.0/8"}
	if g.percent(25) {
		items = append(items, g.pick("!10.1.2.3", "!10.1.2.0/25", "!192.0.2.11"))
	}
	if g.percent(85) {
		items = append(items, ownServer+g.pick("", "/32"))
	}
	if g.percent(40) {
		items = append(items, g.some("192.0.2.0/25", "10.1.0.0/16", "198.51.100.7")...)
	}
	if g.percent(25) {
		g.files["network_table"] = strings.Join(g.some("192.0.2.130", "10.1.2.0/24", "10.2.0.1"), " OK\n") + " OK\n"
		if g.percent(10) {
			g.files["network_table"] += "10.1.9 OK\n"
		}
		items = append(items, g.table("network_table"))
	}
	if g.percent(25) {
		g.files["network_cidr"] = strings.Join(g.some("10.1.2.200 OK", "192.0.2.128/25 OK", "10.2.0.0/16 REJECT"), "\n") + "\n"
		items = append(items, "cidr:"+configDir+"/network_cidr")
	}
	g.set("mynetworks", strings.Join(items, " "))
}

func (g *generator) senderAccess() {
	entries := g.some("offers@junk.example REJECT", "spam.example REJECT no thanks", "junk.example 550 5.7.1 go away")
	if g.percent(10) {
		entries = append(entries, g.pick("friend@spam.example OK", ".spam.example REJECT", "bulk.spam.example DUNNO", "offers@ REJECT"))
	}
	g.files["senders"] = strings.Join(entries, "\n") + "\n"
	g.set("smtpd_sender_restrictions", g.pick("", "", "", "", "", "permit_mynetworks, ")+"check_sender_access "+g.table("senders"))
}

// untranslatable adds a parameter that changes the fate of one address, and that bsmtpd has no equivalent for.
func (g *generator) untranslatable() {
	address, other := g.pick(g.valid...), "archive@"+remoteDomains[0]
	switch param := g.pick("canonical_maps", "recipient_canonical_maps", "recipient_bcc_maps", "relocated_maps", "smtpd_recipient_restrictions"); param {
	case "smtpd_recipient_restrictions":
		g.files["recipients"] = address + " REJECT\n"
		g.set(param, "check_recipient_access "+g.table("recipients"))
	default:
		g.entry(param, address, other)
	}
}
