package migrate

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/cmd/bsmtpd/internal/postfix"
	"bsmtpd/mail"
)

// maxLocalSteps limits the aliases that are followed for one forward.
const maxLocalSteps = 1000

// localExpander collects the destinations of one forward. It follows addresses that exist only on the old server,
// such as root, through virtual_alias_maps and alias_maps to a Unix user or another domain.
type localExpander struct {
	*planner
	domain  *Domain
	from    string // the forwarded address
	at      postfix.Position
	seen    map[*postfix.Entry]bool // the aliases already followed
	path    []*postfix.Entry        // the aliases being followed; an alias that includes itself reaches its Unix user
	to      []string
	outside int  // how many of to are outside the account
	keep    bool // the user of a push domain gets a copy
	err     error
}

func (x *localExpander) add(address string) {
	if x.err != nil || slices.Contains(x.to, address) {
		return
	}
	if isCommandOrFile(address) {
		x.err = errCommandOrFile
	} else if _, x.err = relay.ParseAddressOrDomain(address); x.err == nil {
		x.err = x.count(address)
	}
	if x.err == nil {
		x.err = x.checkDestination(address)
	}
	x.to = append(x.to, address)
}

// count returns an error if the forward has reached its destination limit. A login counts as a member of the account,
// because mailboxes have no owners yet; checkGroupSizes reports the exceptions.
func (x *localExpander) count(address string) error {
	isOwn := x.server.loginAt(address) != "" || x.accountOf(address) == x.domain.Login
	if !isOwn || x.domain.Login == "" {
		x.outside++
	}
	if x.outside > relay.MaxForwardTargets {
		return fmt.Errorf("it has more than %d destinations outside its account (split it into several aliases)", relay.MaxForwardTargets)
	}
	if len(x.to)-x.outside >= relay.MaxGroupMembers {
		return fmt.Errorf("it has more than %d members (use a mailing list server)", relay.MaxGroupMembers)
	}
	return nil
}

// addMailbox adds the destination that names a mailbox by its login.
func (x *localExpander) addMailbox(login mail.Login) { x.add(x.server.mailboxAddress(login)) }

// expand calls follow for each target of an alias, unless another branch has done so. It returns false if there is
// no alias or it is already being followed.
func (x *localExpander) expand(e *postfix.Entry, follow func(target string)) bool {
	if e == nil || slices.Contains(x.path, e) {
		return false
	}
	if len(x.seen) == maxLocalSteps {
		x.err = fmt.Errorf("it leads through more than %d aliases", maxLocalSteps)
	}
	if x.seen[e] || x.err != nil {
		return true
	}
	x.seen[e], x.path = true, append(x.path, e)
	for _, target := range postfix.SplitAddresses(e.Value) {
		follow(target)
	}
	x.path = x.path[:len(x.path)-1]
	return true
}

// expandVirtual follows an address in mydestination; see virtual(5).
func (x *localExpander) expandVirtual(name, domain string) {
	base := x.base(name)
	e := cmp.Or(x.virtual.Lookup(name+"@"+domain), x.virtual.Lookup(base+"@"+domain), x.virtual.Lookup(name), x.virtual.Lookup(base), x.virtual.Lookup("@"+domain))
	if x.expand(e, func(target string) { x.follow(target, name) }) {
		return
	}
	if t := x.router.transport(domain, classLocal); x.domains[domain] == nil && !x.router.storesMail(t) {
		x.err = fmt.Errorf("%s@%s needs the transport at %s", name, domain, t.source)
		return
	}
	x.expandLocal(name, domain)
}

// expandLocal follows a local name in a domain of mydestination; see aliases(5).
func (x *localExpander) expandLocal(name, domain string) {
	if isCommandOrFile(name) {
		x.err = errCommandOrFile
	}
	aliases, tagged := x.cfg.Maps("alias_maps"), strings.TrimPrefix(name, `\`)
	if name = x.base(tagged); name != tagged && x.localRecipients().Lookup(tagged) != nil && aliases.Lookup(tagged) == nil {
		name = tagged // a Unix user's name may contain the delimiter
	}
	isAlias := x.expand(cmp.Or(aliases.Lookup(tagged), aliases.Lookup(name)), func(target string) {
		if isCommandOrFile(target) {
			x.err = errCommandOrFile
			return
		}
		target = strings.TrimPrefix(target, `\`)
		local, at, _ := postfix.SplitAddress(x.qualify(target))
		if d := x.domains[at]; local != "" && (x.isUnixDomain(at) || d != nil && d.hasUnixUsers() || x.isHostName(at) && !strings.Contains(target, "@")) {
			x.expandLocal(strings.ToLower(local), at) // virtual aliases do not apply again
		} else {
			x.follow(target, name)
		}
	})
	if !isAlias && x.err == nil {
		x.addUser(name, domain)
	}
}

// addUser adds the destination for a Unix user, whose mailbox may be on another server.
func (x *localExpander) addUser(name, domain string) {
	d := x.unixDomain
	for _, preferred := range []*Domain{x.domain, x.domains[domain]} {
		if preferred != nil && preferred.hasUnixUsers() {
			d = preferred
		}
	}
	if d != nil && d.Kind != directory.KindPush ||
		d == nil && x.opts.MailboxRoute.Host == "" && x.router.storesMail(x.router.mailboxTransport(x.router.defaultTransport(classLocal))) {
		x.addMailbox(x.unixUser(name, x.at))
		return
	}
	if d == nil {
		x.err = fmt.Errorf("the user %s has a mailbox on another server, and no address in a migrated domain", name)
		return
	}
	switch to := name + "@" + d.Name; {
	case domain != d.Name && d.AddressRoutes[to] != nil:
		x.err = fmt.Errorf("the user %s has a mailbox on another server, but %s has its own transport", name, to)
	case to == x.from:
		x.keep = true
	case !x.deliversToItself(d, name, cmp.Or(x.virtual.Lookup(to), x.virtual.Lookup("@"+d.Name))):
		x.err = fmt.Errorf("the user %s has a mailbox on another server, but %s is an alias", name, to)
	default:
		x.add(to)
	}
}

var errCommandOrFile = errors.New("bsmtpd does not deliver to commands, files or :include: lists")

func isCommandOrFile(target string) bool {
	target = strings.TrimPrefix(target, `"`)
	return strings.HasPrefix(target, "|") || strings.HasPrefix(target, "/") || strings.HasPrefix(target, ":include:")
}

// follow adds one target of the alias for name.
func (x *localExpander) follow(target, name string) {
	if strings.HasPrefix(target, "@") {
		target = name + target
	}
	to := x.qualify(target)
	if local, domain, _ := postfix.SplitAddress(to); x.isUnixDomain(domain) {
		x.expandVirtual(local, domain)
	} else {
		x.add(to)
	}
}
