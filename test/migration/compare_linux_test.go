package migration

import (
	"net/netip"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// difference is a probe that the servers treat differently.
type difference struct {
	probe
	postfix, bsmtpd outcome
	missing, extra  []delivery // the deliveries that only Postfix made, and only bsmtpd
}

// compare returns the difference between two outcomes of a probe. A probe that Postfix bounces counts as rejected.
func compare(p probe, postfix, bsmtpd outcome) (d difference, differs bool) {
	d = difference{p, postfix, bsmtpd, without(postfix.deliveries, bsmtpd.deliveries), without(bsmtpd.deliveries, postfix.deliveries)}
	return d, !postfix.undecided && (len(d.missing)+len(d.extra) > 0 || bsmtpd.accepted() && !postfix.accepted())
}

func without(all, others []delivery) []delivery {
	return slices.DeleteFunc(slices.Clone(all), func(d delivery) bool { return slices.Contains(others, d) })
}

func domainOf(address string) string {
	_, domain, _ := strings.Cut(address, "@")
	return domain
}

func isRemote(address string) bool { return slices.Contains(remoteDomains, domainOf(address)) }

// danger returns why no problem can excuse the difference, or "" if one can.
func (d difference) danger() string {
	if isRemote(d.recipient) && d.bsmtpd.accepted() && !d.postfix.accepted() {
		return "bsmtpd relays for a client that Postfix refuses"
	}
	for _, got := range d.extra {
		sameRecipient := func(want delivery) bool { return want.recipient == got.recipient }
		if got.hop != inMailbox && got.hop != inQueue && slices.ContainsFunc(d.missing, sameRecipient) &&
			!slices.ContainsFunc(d.postfix.deliveries, func(want delivery) bool { return sameRecipient(want) && want.tls <= got.tls }) {
			return "bsmtpd weakens TLS"
		}
	}
	return ""
}

// isDeliberate reports whether the difference is one that bsmtpd has by design.
func (d difference) isDeliberate(report string) bool {
	withoutDomain := func(address string) string { return removeTag(address[:strings.IndexByte(address+"@", '@')]) }
	isAtOldServer := func(want delivery) bool {
		return domainOf(want.recipient) == oldHostname || domainOf(want.recipient) == "localhost"
	}
	switch {
	case strings.Count(domainOf(d.recipient), ".") > 1 && strings.Contains(report, "use their parent domain's route") && // routes do not follow MX records
		!strings.Contains(report, "add domain "+domainOf(d.recipient)) && slices.EqualFunc(d.missing, d.extra, func(a, b delivery) bool { return a.recipient == b.recipient }):
	case strings.HasPrefix(d.recipient, "postmaster@") && len(d.postfix.deliveries) == 0: // every domain has a postmaster
	case d.fallsBackToOwnServer(report):
	case d.client == "127.0.0.1" && !d.bsmtpd.accepted(): // loopback is not a relay network
	case domainOf(d.recipient) == oldHostname && !d.bsmtpd.accepted(): // the old server's hostname is left out
	case slices.ContainsFunc(d.missing, isAtOldServer) && // nor do users keep addresses there
		slices.Equal(rewritten(d.postfix.deliveries, withoutDomain), rewritten(d.bsmtpd.deliveries, withoutDomain)):
	case len(d.missing) > 0 && slices.Equal(rewritten(d.postfix.deliveries, removeTag), rewritten(d.bsmtpd.deliveries, removeTag)) && // a forward does not pass on the tag
		!slices.ContainsFunc(d.missing, func(want delivery) bool { return strings.EqualFold(want.recipient, d.recipient) }):
	default:
		return false
	}
	return true
}

// fallsBackToOwnServer reports whether Postfix bounces the probe after the alias of its whole domain, and bsmtpd delivers
// it to that domain's own route instead. bsmtpd does so if a forward to another account has no destination left.
func (d difference) fallsBackToOwnServer(report string) bool {
	if !d.postfix.accepted() || len(d.postfix.deliveries) > 0 || len(d.extra) != 1 {
		return false
	}
	got := d.extra[0]
	domain := regexp.QuoteMeta(domainOf(d.recipient))
	ownRoute := regexp.MustCompile(`add domain ` + domain + `: .*kind push, route \S*` + regexp.QuoteMeta(got.hop))
	return strings.EqualFold(got.recipient, d.recipient) && ownRoute.MatchString(report) &&
		strings.Contains(report, "add forward @"+domainOf(d.recipient)+":")
}

var removeTag = strings.NewReplacer("+tag", "", "-tag", "").Replace

// rewritten returns deliveries with their recipients rewritten, sorted.
func rewritten(all []delivery, rewrite func(string) string) (deliveries []string) {
	for _, d := range all {
		d.recipient = rewrite(d.recipient)
		deliveries = append(deliveries, d.String())
	}
	slices.Sort(deliveries)
	return slices.Compact(deliveries)
}

// problem is a problem line of the migration, reduced to what it is about.
type problem struct {
	names    []string       // addresses, local parts and domains
	networks []netip.Prefix // clients
	outbound bool           // it is about all mail for remote domains
	senders  bool           // it is about a whole table of senders
	noRelay  bool           // it says that the relay networks are left out
}

var (
	problemLine = regexp.MustCompile(`(?m)^(\S+?)(?::(\d+))?: problem: (.*)$`)
	mailName    = regexp.MustCompile(`[\w+.@-]*\.example\b`)
	networkName = regexp.MustCompile(`\d+\.\d+\.\d+\.\d+(/\d+)?`)
	tableFile   = regexp.MustCompile(configDir + `/(\w+)`)
)

// parseProblems returns the problems in a report. A problem is about the names in its text and the key of the table
// entry that it points at. If there are none, it is about the keys of the tables on its line of main.cf.
func parseProblems(report string, c *config) (problems []problem) {
	for _, m := range problemLine.FindAllStringSubmatch(report, -1) {
		file, source := filepath.Base(m[1]), ""
		if number, _ := strconv.Atoi(m[2]); number > 0 && c.files[file] != "" {
			source = strings.Split(c.files[file], "\n")[number-1]
		}
		p := problem{names: mailName.FindAllString(m[3], -1), outbound: strings.HasSuffix(m[3], ":outbound]"),
			senders: strings.Contains(m[3], "blocked sender"), noRelay: strings.Contains(m[3], "relay networks")}
		if !strings.HasSuffix(file, ".cf") {
			p.names = append(p.names, keys(source)...)
		}
		if table := tableFile.FindStringSubmatch(source); table != nil && len(p.names) == 0 {
			p.names = keys(c.files[table[1]])
		}
		for _, text := range networkName.FindAllStringSubmatch(m[3], -1) {
			if text[1] == "" {
				text[0] += "/32"
			}
			if network, err := netip.ParsePrefix(text[0]); err == nil {
				p.networks = append(p.networks, network)
			}
		}
		problems = append(problems, p)
	}
	return problems
}

// keys returns the keys of a table's lines.
func keys(table string) (keys []string) {
	for line := range strings.Lines(table) {
		key, _, _ := strings.Cut(line, " ")
		keys = append(keys, strings.TrimSuffix(key, ":"))
	}
	return keys
}

// concerns reports whether the problem can be the cause of a difference.
func (p problem) concerns(d difference, c *config) bool {
	repliesDiffer := d.postfix.accepted() != d.bsmtpd.accepted()
	switch {
	case repliesDiffer && slices.ContainsFunc(p.networks, func(n netip.Prefix) bool { return n.Contains(netip.MustParseAddr(d.client)) }),
		repliesDiffer && d.sender != defaultSender && p.mentions(d.sender),
		repliesDiffer && d.sender != defaultSender && p.senders,
		repliesDiffer && p.noRelay && isRemote(d.recipient),
		p.outbound && slices.ContainsFunc(d.missing, func(want delivery) bool { return isRemote(want.recipient) }):
		return true
	}
	return slices.ContainsFunc(c.reachable(strings.ToLower(d.recipient)), p.mentions)
}

// mentions reports whether the problem names an address, its local part, its domain or a parent domain.
func (p problem) mentions(address string) bool {
	return slices.ContainsFunc(lookupKeys(address), func(key string) bool { return slices.Contains(p.names, key) })
}

// lookupKeys returns every key under which some table could list an address.
func lookupKeys(address string) []string {
	local, domain, _ := strings.Cut(address, "@")
	base := removeTag(local)
	_, parent, _ := strings.Cut(domain, ".")
	return []string{address, base + "@" + domain, base, base + "@", "@" + domain, domain, parent, "." + parent}
}

// reachable returns an address and every address that aliases could lead its mail through. It errs toward too many.
func (c *config) reachable(address string) []string {
	found := []string{address}
	add := func(a string) {
		if !slices.Contains(found, a) {
			found = append(found, a)
		}
	}
	for i := 0; i < len(found); i++ {
		from, _, _ := strings.Cut(found[i], "@")
		for _, key := range lookupKeys(found[i]) {
			for _, target := range c.aliases[key] {
				switch local, domain, _ := strings.Cut(target, "@"); {
				case local == "":
					add(from + target)
				case strings.Contains(domain, "."):
					add(target)
				default:
					add(local + "@" + c.origin)
					add(local + "@" + oldHostname)
				}
			}
		}
	}
	return found
}
