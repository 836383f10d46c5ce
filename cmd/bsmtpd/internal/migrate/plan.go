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
	"iter"
	"net"
	"net/netip"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/cmd/bsmtpd/internal/postfix"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
)

// Options are the inputs of a plan other than the Postfix configuration.
type Options struct {
	FS  host.FS
	DNS host.DNS // finds the servers that Postfix reached through MX records

	Queue    iter.Seq2[postfix.QueuedMessage, error] // nil if there is no listing
	Maildirs []string                                // patterns for the mailboxes' paths, with Dovecot's %u, %n and %d
	Headroom int64                                   // bytes of each quota that are left for new mail

	Plan         directory.Plan // for the accounts that have none in Accounts; may be empty
	Accounts     AccountTable
	MailboxRoute nexthop.Route // if set, the mailboxes stay on this server, and their domains become push domains
}

// Plan is the bsmtpd equivalent of a Postfix configuration.
type Plan struct {
	Domains   []*Domain // sorted by name
	Accounts  map[mail.Login]*Account
	Mailboxes []*Mailbox
	Senders   []Sender
	Hosts     []netip.Prefix // the single hosts in mynetworks, without SendingServers
	Networks  []netip.Prefix // its wider networks, without Hosts
	Settings  []Setting

	SendingServers map[netip.Addr]mail.Login // the single hosts in mynetworks that belong to a customer

	// Takeover is set while Postfix's queue has mail for the domains. Whatever could reject that mail or forward
	// it a second time is then postponed.
	Takeover bool

	config        *postfix.Config
	headroom      int64
	hostRoutes    map[netip.Addr]hostRoutes
	domainSenders map[string]bool // the entries of Account.SendAs that come from the forward of a whole domain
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
	Plan         directory.Plan // empty unless the operator has chosen one
	LoginAddress bool           // its login must be an address at the provider's domains
	RADIUSNames  []string       // only the names missing on the server

	mailbox        *Mailbox // nil if the account only owns domains
	foreignSenders []string // its addresses in the domains of other accounts
}

// Domain is a domain for which Postfix accepts mail.
type Domain struct {
	Name   string
	Source postfix.Position
	Login  mail.Login // empty for one of the provider's domains, which has no record of its own

	Kind            directory.DomainKind
	Route, Fallback nexthop.Route
	Subdomains      bool
	BackupMX        bool
	Addresses       []string // the local parts that a mailbox domain stores in its owner's mailbox
	Recipients      []string // the recipient list of a push domain; nil to accept every address
	Forwards        []Forward
	AddressRoutes   map[string]*AddressRoute // by address

	class     class
	nextHops  []nexthop.Route     // all servers to which Postfix delivers its mail, even if their routes are withheld
	ownHops   []nexthop.Route     // the next hops from its own entry in transport_maps; the others may be the provider's
	users     map[string]*Mailbox // by local part
	usesPaths bool                // virtual(8) delivers its mail, to the paths in virtual_mailbox_maps
	usesLocal bool                // local(8) gets its mail, and applies alias_maps

	staysInDovecot bool // its mailboxes are not migrated; see Options.MailboxRoute
}

// withholdRoute makes the mail of a push domain wait.
func (d *Domain) withholdRoute() {
	if d.Kind == directory.KindPush {
		d.Route, d.Fallback = waitingRoute, nexthop.Route{}
	}
}

// hasUnixUsers reports whether a domain's addresses are the names in alias_maps and the Unix users.
func (d *Domain) hasUnixUsers() bool {
	return d.class == classLocal && (d.Kind != directory.KindPush || d.usesLocal)
}

// class is a Postfix address class.
type class int

const (
	classLocal class = iota
	classAlias
	classMailbox
	classRelay
	classRemote
)

// planner holds the state of NewPlan.
type planner struct {
	*Plan
	cfg    *postfix.Config
	opts   Options
	server *Server
	router *router

	outbound     outbound
	restrictions map[string][]restriction // by parameter

	classes          [classRelay + 1]*postfix.List
	virtual          addressMaps
	mailboxMaps      addressMaps
	relayRecipients  addressMaps
	canonical        addressMaps
	localMaps        addressMaps // local_recipient_maps, if a push domain needs it
	origin, hostname string
	delimiters       directory.Delimiters
	unixDomain       *Domain // where the Unix users have their addresses; nil if they get accounts

	largestMessage int64 // in the queue

	domains    map[string]*Domain
	primaries  map[string]*postfix.Entry // for each path in virtual_mailbox_maps, the address that names its account
	namesakes  map[string]Forward        // by local part, the first address planned in node.provider_domains
	localUsers map[string]string         // by local part, the first full address in local_recipient_maps
}

// NewPlan translates a configuration. It uses server to find the provider's domains, and to continue the layout of
// the domains that already exist.
func NewPlan(ctx context.Context, cfg *postfix.Config, server *Server, opts Options) (*Plan, error) {
	p := newPlanner(cfg, server, opts)
	p.findDomains(ctx)
	for _, d := range p.Domains {
		if err := server.load(ctx, p.chosenOwner(d)); err != nil {
			return nil, err
		}
	}
	p.completeKeys()
	p.planAddressRoutes(ctx)
	p.outbound = outbound{cfg: cfg, router: p.router, domains: p.domains, isHosted: p.isHosted, smarthost: server.smarthost}
	p.outbound.plan(ctx)
	p.router.findBackupMX(ctx, p.newPushDomains())
	p.findUnixDomain()
	p.findPrimaries()
	p.planOwners()
	p.shareMailboxes()
	for _, d := range p.Domains {
		p.planAliases(d)
	}
	for _, d := range p.Domains { // every Unix user that an alias names is known by now
		p.planLocalNames(d)
		p.planRecipients(d)
	}
	if err := p.planQueue(); err != nil {
		return nil, err
	}
	p.checkDestinations()
	p.planLayout()
	p.planSenderAddresses()
	p.checkGroupSizes()
	for _, d := range p.Domains {
		d.limitAddresses(cfg)
		p.keepCatchAllForward(d)
	}
	p.checkAccountLimits()
	p.reportUnusedEntries()
	p.measureMailboxes()
	hasClients, err := p.planRelayClients(ctx)
	if err != nil {
		return nil, err
	}
	p.planSenders(hasClients)
	p.planSettings()
	audit := auditor{cfg, p.router, p.Domains, p.restrictions}
	audit.reportRestrictions()
	audit.reportParameters()
	if err := cmp.Or(ctx.Err(), cfg.Err(), p.planAccountTable(), p.choosePlans()); err != nil {
		return nil, err
	}
	return p.Plan, nil
}

// newPlanner reads the tables and lists that every plan needs.
func newPlanner(cfg *postfix.Config, server *Server, opts Options) *planner {
	p := &planner{Plan: &Plan{Accounts: map[mail.Login]*Account{}, config: cfg, headroom: opts.Headroom},
		cfg: cfg, opts: opts, server: server, router: newRouter(cfg, &resolver{dns: opts.DNS, records: map[string][]*net.MX{}}),
		domains: map[string]*Domain{}, restrictions: map[string][]restriction{}, namesakes: map[string]Forward{}, localUsers: map[string]string{}}
	p.origin, p.hostname = p.completeDomain(cfg.Origin()), p.router.self
	p.delimiters = cmp.Or(directory.Delimiters(cfg.Value("recipient_delimiter")), directory.NoDelimiters)
	p.virtual = readAddressMaps(cfg, "virtual_alias_maps")
	p.mailboxMaps = readAddressMaps(cfg, "virtual_mailbox_maps")
	p.relayRecipients = readAddressMaps(cfg, "relay_recipient_maps")
	p.canonical = readAddressMaps(cfg, "canonical_maps", "recipient_canonical_maps")
	// The lists come second, because they default to those tables, and a finding names the parameter that was read first.
	for i, name := range []string{"mydestination", "virtual_alias_domains", "virtual_mailbox_domains", "relay_domains"} {
		p.classes[i] = cfg.List(name)
	}
	for _, param := range restrictionLists() {
		p.restrictions[param] = readRestrictions(cfg, param)
	}
	return p
}

// newPushDomains returns the push domains that the server does not have yet.
func (p *planner) newPushDomains() []*Domain {
	return slices.DeleteFunc(slices.Clone(p.Domains), func(d *Domain) bool { return d.Kind != directory.KindPush || p.server.domains[d.Name].Login != "" })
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
			cfg.Problemf(d.Source, "domain:"+d.Name, "%v; it becomes a catch-all domain", err)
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
