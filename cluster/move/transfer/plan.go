package transfer

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/account/mirror/catalog"
	"bsmtpd/account/move"
	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/members/membership"
	"bsmtpd/cluster/move/records"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
)

// Findings are sentences for the operator.
type Findings struct {
	Problems []string `json:"problems,omitempty"` // reasons why the account cannot move
	Notes    []string `json:"notes,omitempty"`    // what stays behind or will behave differently
}

func (f *Findings) problemf(format string, args ...any) {
	f.Problems = append(f.Problems, fmt.Sprintf(format, args...))
}

func (f *Findings) notef(format string, args ...any) {
	f.Notes = append(f.Notes, fmt.Sprintf(format, args...))
}

// Plan describes what a move of an account would copy, and what it needs at the destination.
type Plan struct {
	Login    mail.Login     `json:"login"`
	Move     move.ID        `json:"move,omitempty"` // set by the caller once the move has reserved its names
	Protocol int            `json:"protocol"`       // of the source's build, which determines the form of the records
	Account  move.Candidate `json:"account"`

	records.Contents
	Bodies  Count `json:"bodies"` // each shared body counts once
	Records int64 `json:"records"`

	Needs Needs `json:"needs"`
	Findings
}

// Needs holds what Destination.Check compares with its cluster, in addition to the account's names.
type Needs struct {
	Partner         string        `json:"partner,omitempty"`
	Rules           int           `json:"rules,omitempty"`
	Listed          int64         `json:"listed,omitempty"` // addresses in recipient lists
	ProviderDomains []mail.Domain `json:"provider_domains,omitempty"`
	Quota           int64         `json:"quota,omitempty"` // the account's own quota in bytes; 0 for the default
	Used            int64         `json:"used,omitempty"`  // of that quota; user mailboxes have their own
	Filtered        bool          `json:"filtered,omitempty"`
}

// Plan reads all records of an account, and changes nothing. It returns mail.NotFound if there is no such account.
func (s Source) Plan(ctx context.Context, login mail.Login) (p Plan, err error) {
	state := s.Cluster.Spool().R
	active, err := machine.ActiveProtocol(state)
	if err != nil {
		return p, err
	}
	p = Plan{Login: login, Protocol: machine.MaxProtocol(active)}
	if p.Account, err = (move.Reader{R: state}).Candidate(login); err != nil {
		return p, err
	}
	err = cmp.Or(s.count(ctx, &p), s.countBodies(ctx, &p), s.describeSettings(&p))
	if mail.KindOf(err) == mail.Limit || mail.IsUndecodable(err) {
		p.problemf("%v", err)
		return p, nil
	}
	p.Notes = append(p.Notes,
		"The configuration does not move: API tokens, RADIUS, sending plans, IP pools and defaults are those of the destination.",
		"Outbound mail and bounces that are already queued are sent from here. Bounces to SRS addresses of forwarded mail still arrive here.",
		"Portal sessions, login links, links in quarantine digests and the online status end with the move.",
		"Messages get new queue IDs. IMAP UIDs and POP3 UIDLs stay the same.",
		"The destination signs summary headers with its own key.")
	return p, err
}

// count counts the records, and adds the notes that depend on them.
func (s Source) count(ctx context.Context, p *Plan) error {
	state, now := s.Cluster.Spool().R, s.Cluster.Now()
	x, err := records.NewExporter(s.Cluster.Directory(), p.Login, now)
	if err != nil {
		return err
	}
	seen := map[string]bool{}
	err = x.Each(true, func(rec records.Record) error {
		p.Records++
		seen[rec.Kind] = true
		return ctx.Err()
	})
	if p.Contents = x.Contents; err != nil {
		return err
	}
	for _, n := range []struct{ kind, text string }{
		{"Pk/", "Passkeys move, but work only if the destination's portal has the same host name."},
		{"Rk/*\x00", "DKIM keys move. SPF records must also allow the destination's outbound addresses."},
		{"Rf/*\x00", "Forwards move without the outside copies of former mailboxes. Remove such mailboxes from groups, " +
			"or a catch-all or the customer's server gets their copies."},
		{"Ru/*\x00", "The usage for billing moves. Bill the account from the destination only."},
		{"H/*\x00", "The history moves, and its retention period starts again."},
	} {
		if seen[n.kind] {
			p.Notes = append(p.Notes, n.text)
		}
	}
	rules, _, err := rulebook.Reader{R: state}.Rules()
	for _, r := range rules {
		if r.IsActive(now) && (r.IsOfAccount(p.Login) || slices.ContainsFunc(p.Account.Names.Mailboxes, func(m directory.MailboxNames) bool { return r.IsOfAccount(m.Login) })) {
			p.Needs.Rules++
		} else if held := x.RuleHolds[r.ID]; held > 0 {
			p.notef("Rule %d does not move. The messages that it holds (%d) stay on hold until an operator releases them at the destination.", r.ID, held)
		}
	}
	return err
}

func (s Source) countBodies(ctx context.Context, p *Plan) error {
	var all []Body
	err := s.eachBody(p.Login, func(b Body) error {
		if len(all) < records.MaxIDs {
			all = append(all, b)
		}
		return ctx.Err()
	})
	slices.SortFunc(all, func(a, b Body) int { return cmp.Compare(a.ID, b.ID) })
	for _, b := range slices.Compact(all) {
		p.Bodies.Messages, p.Bodies.Bytes = p.Bodies.Messages+1, p.Bodies.Bytes+b.Size
	}
	return err
}

// describeSettings fills in the rest of p.Needs, and names the settings that stay behind.
func (s Source) describeSettings(p *Plan) error {
	state, dir := s.Cluster.Spool().R, s.Cluster.Directory()
	a, err := dir.Account(p.Login)
	if err != nil || a == nil {
		return err
	}
	p.Needs.ProviderDomains, p.Needs.Quota, p.Needs.Filtered = dir.ProviderDomains, a.Quota, a.Filtered
	if p.Needs.Partner, err = (users.Reader{R: state}).PartnerOf(p.Login, a.Created); err != nil {
		return err
	}
	if p.Needs.Listed, err = (learned.Reader{R: state}).Listed(p.Login); err != nil {
		return err
	}
	usage, err := quota.Get(state, p.Login)
	p.Needs.Used = usage.Bytes
	var mirrorErr, removedErr error
	for m := range (catalog.Reader{R: state}).Mirrors(p.Login, nil, &mirrorErr) {
		p.notef("The MailMirror of %s and its copies do not move, because their keys never leave a cluster. Enable it again at the destination.", m.Domain)
	}
	for d := range dir.RemovedDomains(p.Login, nil, &removedErr) {
		p.notef("The retained settings of the removed domain %s do not move. Add the domain first to keep them.", d.Name)
	}
	return cmp.Or(err, mirrorErr, removedErr)
}

// Check compares a plan with this cluster, and changes nothing. It reports all names that are taken.
func (d Destination) Check(p Plan) (f Findings, err error) {
	active, err := machine.ActiveProtocol(d.Cluster.Spool().R)
	if err != nil {
		return f, err
	}
	protocol := machine.MaxProtocol(active)
	common, node, err := membership.Reader{R: d.Cluster.Spool().R}.CommonProtocol(protocol)
	if err != nil {
		return f, err
	}
	if common < protocol { // that node could not decode the records
		f.problemf("node %s of the destination has protocol version %d; upgrade it first", node, common)
		return f, nil
	}
	if p.Protocol != protocol {
		f.problemf("the source has protocol version %d and the destination %d; "+
			`upgrade the older cluster first, and run "bsmtpd cluster finalize" there`, p.Protocol, protocol)
		return f, nil
	}
	if f.Problems, err = (move.Reader{R: d.Cluster.Spool().R}).Conflicts(p.Move, &p.Account, p.Protocol); err != nil {
		return f, err
	}
	for i, taken := range f.Problems {
		f.Problems[i] = "at the destination, " + taken
	}
	return f, cmp.Or(d.checkAddresses(&p, &f), d.checkLimits(&p, &f), d.checkPartner(&p, &f), d.checkFormerAccount(&p, &f))
}

// checkFormerAccount reports outbound mail of a removed account with the same login. That may be the same account
// before it moved away, and the bounces of its mail would then be discarded.
func (d Destination) checkFormerAccount(p *Plan, f *Findings) error {
	state := d.Cluster.Spool()
	o, err := move.Reader{R: state.R}.Outgoing(p.Login)
	if err != nil || o != nil && (o.IsActive() || o.Returning) && slices.Contains(p.Account.Earlier, o.ID) { // the mail is its own
		return err
	}
	if a, err := d.Cluster.Directory().Account(p.Login); err != nil || a != nil { // Conflicts reports it
		return err
	}
	if retired, err := d.Cluster.Directory().LoginRetired(p.Login); err != nil || !retired {
		return err
	}
	var scanErr error
	for q := range state.Queues(spool.OutboundQueue(""), &err) {
		if !q.Name.IsOutbound() {
			break
		}
		for m := range state.Messages(q.Name, 0, &scanErr) {
			if m.Sender != nil && m.Sender.Login == p.Login {
				f.problemf("the destination is still sending mail of a removed account %s, such as message %s; wait until it has left, or remove it", p.Login, m.ID)
				return nil
			}
		}
	}
	return cmp.Or(err, scanErr)
}

func (d Destination) checkAddresses(p *Plan, f *Findings) error {
	own := d.Cluster.Directory().ProviderDomains
	for _, domain := range p.Account.Names.Domains {
		if slices.Contains(own, domain) {
			f.problemf("domain %s is a provider domain of the destination", domain)
		}
	}
	for _, domain := range p.Needs.ProviderDomains {
		if !slices.Contains(own, domain) {
			f.notef("%s is not a provider domain of the destination. Mail for %s@%[1]s arrives only while the source forwards it.", domain, p.Login)
		}
	}
	for _, address := range p.Account.Names.Addresses {
		other, network, err := d.Cluster.Directory().RelayNetworkOf(address)
		if err != nil {
			return err
		}
		if other != "" && other != p.Login && !slices.Contains(p.Account.Names.Servers, address) {
			f.notef("Address %s is in relay network %s of account %s, so its outbound mail is sent as that account. Register it as a sending server to avoid that.", address, network, other)
		}
	}
	return nil
}

func (d Destination) checkLimits(p *Plan, f *Findings) error {
	state := d.Cluster.Spool().R
	rules, _, err := rulebook.Reader{R: state}.Rules()
	if err != nil {
		return err
	}
	if p.Needs.Rules > 0 && len(rules)+p.Needs.Rules > rulebook.MaxRules {
		f.problemf("the account's rules (%d) would exceed the destination's limit of %d; remove some first", p.Needs.Rules, rulebook.MaxRules)
	}
	sizes, err := learned.Reader{R: state}.Sizes()
	if p.Needs.Listed > 0 && sizes.Listed+p.Needs.Listed > learned.MaxListed {
		f.problemf("the account's recipient lists (%d addresses) would exceed the destination's limit of %d; remove unused lists first", p.Needs.Listed, learned.MaxListed)
	}
	limit := d.Cluster.Settings().Limits.QuotaOf(&directory.Account{Quota: p.Needs.Quota, Filtered: p.Needs.Filtered})
	if used := p.Needs.Used; used > limit {
		f.notef("The account uses %s, and its quota at the destination is %s. All mail moves, but raise the quota to receive more.", mail.Size(used), mail.Size(limit))
	}
	return err
}

func (d Destination) checkPartner(p *Plan, f *Findings) error {
	if p.Needs.Partner == "" {
		return nil
	}
	u, err := users.Reader{R: d.Cluster.Spool().R}.User(p.Needs.Partner)
	if u != nil && u.Role == users.Partner {
		f.notef("The destination's partner %s gets access to the account.", p.Needs.Partner)
	} else {
		f.notef("The destination has no partner %s, so the account will have none. Add the partner first to keep the assignment.", p.Needs.Partner)
	}
	return err
}
