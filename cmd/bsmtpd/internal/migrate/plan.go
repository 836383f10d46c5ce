// Package migrate translates a Postfix configuration to bsmtpd's accounts, domains, mailboxes, forwards and lists.
// [NewPlan] translates it, [Compare] finds what the server lacks, and [Changes.Apply] adds that through the API.
// [PlanConversion] turns users with accounts of their own into user mailboxes.
//
// Where the translation is incomplete, the plan accepts more mail than Postfix did, never less. See
// doc/howto/migrate-postfix.md.
package migrate

import (
	"cmp"
	"context"
	"maps"
	"net/netip"
	"slices"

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
	Hosts     []netip.Prefix // the single hosts in mynetworks
	Networks  []netip.Prefix // its wider networks, without Hosts
	Settings  []Setting

	// Takeover is set while Postfix's queue has mail for the domains. Whatever could reject that mail or forward
	// it a second time is then postponed.
	Takeover bool

	config   *postfix.Config
	headroom int64
}

// Findings returns what was not translated or could not be applied.
func (p *Plan) Findings() []postfix.Finding { return p.config.Findings() }

// Account is an account or user mailbox that the plan needs, with the mail that it will receive from the old server.
type Account struct {
	Source                    postfix.Position
	QueuedBytes, MailboxBytes int64

	Owner        mail.Login // set for a user mailbox
	Addresses    []string   // the address and aliases of a user mailbox, or the address of a domain's only user
	SendAs       []string
	LoginAddress bool // its login must be an address at the provider's domains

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
	AddressRoutes   map[string]*AddressRoute // by address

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
	delimiters       directory.Delimiters
	unixDomain       *Domain // where the Unix users have their mailboxes; nil if they get accounts

	domains    map[string]*Domain
	primaries  map[string]*postfix.Entry // for each path in virtual_mailbox_maps, the address that names its account
	namesakes  map[string]Forward        // by local part, the first address planned in node.provider_domains
	localUsers map[string]string         // by local part, the first full address in local_recipient_maps
}

// NewPlan translates a configuration. It uses server to find the provider's domains, and to continue the layout of
// the domains that already exist.
func NewPlan(ctx context.Context, cfg *postfix.Config, server *Server, opts Options) (*Plan, error) {
	p := &planner{Plan: &Plan{Accounts: map[mail.Login]*Account{}, config: cfg, headroom: opts.Headroom},
		cfg: cfg, opts: opts, server: server, router: newRouter(cfg, opts.DNS), domains: map[string]*Domain{},
		namesakes: map[string]Forward{}, localUsers: map[string]string{}, origin: cfg.Origin(), hostname: postfix.Normalize(cfg.Value("myhostname"))}
	p.delimiters = cmp.Or(directory.Delimiters(cfg.Value("recipient_delimiter")), directory.NoDelimiters)
	p.virtual = readAddressMaps(cfg, "virtual_alias_maps")
	p.mailboxMaps = readAddressMaps(cfg, "virtual_mailbox_maps")
	p.relayRecipients = readAddressMaps(cfg, "relay_recipient_maps")
	p.canonical = readAddressMaps(cfg, "canonical_maps", "recipient_canonical_maps")
	// The lists come second, because they default to those tables, and a finding names the parameter that was read first.
	for i, name := range []string{"mydestination", "virtual_alias_domains", "virtual_mailbox_domains", "relay_domains"} {
		p.classes[i] = cfg.List(name)
	}

	p.findDomains(ctx)
	for _, d := range p.Domains {
		if err := server.load(ctx, server.domains[d.Name].Login); err != nil {
			return nil, err
		}
	}
	p.planAddressRoutes(ctx)
	p.findUnixDomain()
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
	p.checkExpansions()
	p.planLayout()
	for _, d := range p.Domains {
		d.limitAddresses(cfg)
		p.keepCatchAllForward(d)
	}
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

// base returns a local part without its tag. Postfix splits it at the first recipient delimiter.
func (p *planner) base(local string) string { return p.delimiters.Base(mail.Address(local + "@x")) }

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

// keepCatchAllForward plans a catch-all domain as a mailbox domain that forwards all other addresses to its owner, if
// the server already has it in that equivalent form.
func (p *planner) keepCatchAllForward(d *Domain) {
	if d.Kind == directory.KindCatchAll && p.server.domains[d.Name].Kind == string(directory.KindMailbox) && p.server.forwardsRestToOwner(d) {
		d.Kind = directory.KindMailbox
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
