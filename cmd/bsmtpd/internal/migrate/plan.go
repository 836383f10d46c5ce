// Package migrate translates a Postfix configuration to bsmtpd's accounts, domains, forwards and lists. [NewPlan]
// translates it, [Compare] finds what the server lacks, and [Changes.Apply] adds that through the API.
//
// Where the translation is incomplete, the plan accepts more mail than Postfix did, never less. See
// doc/howto/migrate-postfix.md.
package migrate

import (
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/cmd/bsmtpd/internal/postfix"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// Options are the inputs of a plan other than the Postfix configuration.
type Options struct {
	FS  host.FS
	DNS host.DNS // finds the servers that Postfix reached through MX records

	Queue    []postfix.QueuedMessage
	Maildirs []string // patterns for the mailboxes' paths, with Dovecot's %u, %n and %d
	Headroom int64    // bytes of each quota that are left for new mail
}

// Plan is the bsmtpd equivalent of a Postfix configuration.
type Plan struct {
	Domains   []*Domain // sorted by name
	Accounts  map[mail.Login]*Account
	Mailboxes []*Mailbox
	Senders   []Sender
	Networks  []string // the networks that may relay
	Settings  []Setting

	// Takeover is set while Postfix's queue has mail for the domains. Whatever could reject that mail or forward
	// it a second time is then postponed.
	Takeover bool

	config   *postfix.Config
	headroom int64
}

// Findings returns what was not translated or could not be applied.
func (p *Plan) Findings() []postfix.Finding { return p.config.Findings() }

// Account is an account that the plan needs, with the mail that it will receive from the old server.
type Account struct {
	Source                    postfix.Position
	QueuedBytes, MailboxBytes int64

	mailbox *Mailbox // nil if the account only owns domains
}

// Domain is a domain for which Postfix accepts mail.
type Domain struct {
	Name   string
	Source postfix.Position
	Login  mail.Login // empty for one of the provider's domains, which has no record of its own

	Kind            directory.DomainKind
	Route, Fallback string
	Subdomains      bool
	Addresses       []string // the local parts that a mailbox domain stores in its owner's mailbox
	Recipients      []string // the recipient list of a push domain; nil to accept every address
	Forwards        []Forward

	class     class
	users     map[string]*Mailbox // by local part
	usesPaths bool                // virtual(8) delivers its mail, to the paths in virtual_mailbox_maps
}

// class is a Postfix address class.
type class int

const (
	classLocal class = iota
	classAlias
	classMailbox
	classRelay
)

// planner holds the state of NewPlan.
type planner struct {
	*Plan
	cfg    *postfix.Config
	opts   Options
	server *Server
	router *router

	classes          [classRelay + 1]*postfix.List
	virtual          addressMaps
	mailboxMaps      addressMaps
	relayRecipients  addressMaps
	canonical        addressMaps
	origin, hostname string

	domains    map[string]*Domain
	primaries  map[string]*postfix.Entry // for each path in virtual_mailbox_maps, the address that names its account
	namesakes  map[string]Forward        // by local part, the first address planned in node.provider_domains
	localUsers map[string]string         // by local part, the first full address in local_recipient_maps
}

// NewPlan translates a configuration. It uses server only to find the provider's domains and the accounts that
// already own a domain.
func NewPlan(ctx context.Context, cfg *postfix.Config, server *Server, opts Options) (*Plan, error) {
	p := &planner{Plan: &Plan{Accounts: map[mail.Login]*Account{}, config: cfg, headroom: opts.Headroom},
		cfg: cfg, opts: opts, server: server, router: newRouter(cfg, opts.DNS), domains: map[string]*Domain{},
		namesakes: map[string]Forward{}, localUsers: map[string]string{}, origin: cfg.Origin(), hostname: postfix.Normalize(cfg.Value("myhostname"))}
	p.virtual = readAddressMaps(cfg, "virtual_alias_maps")
	p.mailboxMaps = readAddressMaps(cfg, "virtual_mailbox_maps")
	p.relayRecipients = readAddressMaps(cfg, "relay_recipient_maps")
	p.canonical = readAddressMaps(cfg, "canonical_maps", "recipient_canonical_maps")
	// The lists come second, because they default to those tables, and a finding names the parameter that was read first.
	for i, name := range []string{"mydestination", "virtual_alias_domains", "virtual_mailbox_domains", "relay_domains"} {
		p.classes[i] = cfg.List(name)
	}

	p.findDomains(ctx)
	p.findPrimaries()
	for _, d := range p.Domains {
		p.planOwner(d)
	}
	p.shareMailboxes()
	for _, d := range p.Domains {
		p.planAliases(d)
	}
	for _, d := range p.Domains { // every Unix user that an alias names is known by now
		p.planLocalNames(d)
		p.planRecipients(d)
	}
	p.planQueue()
	for _, d := range p.Domains {
		d.limitAddresses(cfg)
		p.forwardCatchAll(d)
	}
	p.checkExpansions()
	p.reportUnusedEntries()
	p.measureMailboxes()
	p.planSenders()
	p.planNetworks()
	p.planSettings()
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	return p.Plan, cfg.Err()
}

// addressMaps are tables whose keys are addresses or "@domain".
type addressMaps struct {
	postfix.Maps
	byDomain map[string][]*postfix.Entry // keys without a domain are under ""
}

func readAddressMaps(cfg *postfix.Config, params ...string) addressMaps {
	m := addressMaps{byDomain: map[string][]*postfix.Entry{}}
	for _, name := range params {
		m.Maps = append(m.Maps, cfg.Maps(name)...)
	}
	for e := range m.All() {
		_, domain, _ := postfix.SplitAddress(e.Key)
		m.byDomain[domain] = append(m.byDomain[domain], e)
	}
	return m
}

// account returns the planned account with the given login, which it adds if necessary.
func (p *planner) account(login mail.Login, source postfix.Position) *Account {
	if p.Accounts[login] == nil {
		p.Accounts[login] = &Account{Source: source}
	}
	return p.Accounts[login]
}

// loginFor returns the login for a domain, address or Unix user: the name itself, with _ in place of @. A name
// that is no valid login is shortened and gets a hash, so that it stays unique and the same in every run.
func loginFor(name string) mail.Login {
	if login, err := mail.ParseLogin(strings.Replace(name, "@", "_", 1)); err == nil {
		return login
	}
	const maxPrefix = 48
	prefix := strings.Map(func(r rune) rune {
		if 'a' <= r && r <= 'z' || '0' <= r && r <= '9' {
			return r
		}
		return '_'
	}, name)
	sum := sha256.Sum256([]byte(name))
	return mail.Login(fmt.Sprintf("%.*s-%x", maxPrefix, prefix, sum[:6]))
}

// limitAddresses makes a mailbox domain a catch-all domain if its address list is more than bsmtpd can store.
func (d *Domain) limitAddresses(cfg *postfix.Config) {
	slices.Sort(d.Addresses)
	d.Addresses = slices.Compact(d.Addresses)
	if d.Kind == directory.KindMailbox && d.Login != "" {
		if _, err := directory.CheckDomain(directory.Domain{Name: mail.Domain(d.Name), Login: d.Login, Kind: d.Kind, Addresses: d.Addresses}); err != nil {
			cfg.Notef(d.Source, "%v; it becomes a catch-all domain", err)
			d.Kind = directory.KindCatchAll
		}
	}
	if d.Kind != directory.KindMailbox {
		d.Addresses = nil
	}
}

// forwardCatchAll replaces a catch-all domain that has forwards with a mailbox domain that forwards all other
// addresses to its owner. In a catch-all domain, the owner would also get the mail for a forwarded address with a +tag.
func (p *planner) forwardCatchAll(d *Domain) {
	owner := p.server.mailboxAddress(d.Login)
	if d.Kind != directory.KindCatchAll || d.Login == "" || owner == "" || len(d.Forwards) == 0 || !strings.Contains(p.cfg.Value("recipient_delimiter"), "+") {
		return
	}
	if d.Kind = directory.KindMailbox; !strings.HasPrefix(d.Forwards[len(d.Forwards)-1].From, "@") {
		d.Forwards = append(d.Forwards, Forward{From: "@" + d.Name, Source: d.Source, To: []string{owner}})
	}
}

// reportUnusedEntries reports the table entries that belong to no migrated domain.
func (p *planner) reportUnusedEntries() {
	for _, m := range []addressMaps{p.virtual, p.mailboxMaps, p.relayRecipients} {
		for _, domain := range slices.Sorted(maps.Keys(m.byDomain)) {
			if domain == "" || p.domains[domain] != nil {
				continue
			}
			entries := m.byDomain[domain]
			p.cfg.Notef(entries[0].Position, "entries for %s are not translated (%d), because it is not a migrated domain", domain, len(entries))
		}
	}
	for e := range p.canonical.All() {
		p.cfg.Problemf(e.Position, "address rewriting of %s is not translated; add a forward if the address receives mail", e.Key)
	}
	p.router.reportUnused(func(domain string) bool { return p.domains[domain] != nil })
}
