package migrate

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/postfix"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
)

// importName is the file name of a generated import, which starts each of the server's error messages.
const importName = "plan"

// accountRecord is a line of an account import. The import leaves omitted fields unchanged.
type accountRecord struct {
	Login   mail.Login     `json:"login"`
	Quota   int64          `json:"quota,omitempty"`
	Domains []domainRecord `json:"domains,omitempty"`

	LoginAddress *bool           `json:"login_address,omitempty"`
	Plan         directory.Plan  `json:"plan,omitempty"`
	Allowance    *wire.Allowance `json:"allowance,omitempty"`
}

type accountRecords map[mail.Login]*accountRecord

// of returns the record of an account, which it adds if necessary.
func (r accountRecords) of(login mail.Login) *accountRecord {
	if r[login] == nil {
		r[login] = &accountRecord{Login: login}
	}
	return r[login]
}

func (r *accountRecord) addDomain(d domainRecord) { r.Domains = append(r.Domains, d) }

type domainRecord struct {
	Name       string   `json:"domain"`
	Kind       string   `json:"kind,omitempty"`
	Addresses  []string `json:"addresses,omitempty"`
	Route      string   `json:"route,omitempty"`
	Fallback   string   `json:"fallback_route,omitempty"`
	Subdomains *bool    `json:"subdomains,omitempty"`
	BackupMX   bool     `json:"backup_mx,omitempty"`

	RoutePassword    string `json:"route_password,omitempty"`
	FallbackPassword string `json:"fallback_route_password,omitempty"`
}

// domainRouteRequest sets those of a domain's routes that are not zero.
type domainRouteRequest struct {
	*Domain
	route, fallback nexthop.Route
}

// mailboxRequest adds a user mailbox, or patches it if add is nil.
type mailboxRequest struct {
	*Account
	login        mail.Login
	add          *wire.AddUserMailbox
	patch        wire.UserMailboxPatch
	loginAddress bool // give the new mailbox its login address
}

func (r *mailboxRequest) put(ctx context.Context, cl *client.Client) (err error) {
	if r.add == nil {
		_, err = cl.SetUserMailbox(ctx, r.Owner, string(r.login), r.patch)
	} else if _, err = cl.AddUserMailbox(ctx, r.Owner, *r.add); err == nil && r.loginAddress {
		_, err = cl.SetAccount(ctx, r.login, wire.AccountPatch{LoginAddress: &r.loginAddress})
	}
	return err
}

func (f *Forward) put(ctx context.Context, cl *client.Client) error {
	return cl.PutForward(ctx, f.From, wire.PutForward{To: convertAll[mail.Address](f.To), Keep: f.Keep})
}

type forwardRequest struct {
	domain *Domain
	Forward
}

type recipientsRequest struct {
	domain    *Domain
	addresses []string
}

// Apply makes the changes. What the server refuses becomes a problem in the plan's findings. After an error, another
// run completes the rest.
func (c *Changes) Apply(ctx context.Context) error {
	for _, step := range []func(context.Context) error{c.importAccounts, c.putMailboxes, c.putAddressRoutes, c.putForwards, c.putRecipients,
		c.importRoutes, c.importSenders, c.putSendingServers, c.grantNetworks, c.putRADIUSNames} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	for i, change := range c.List {
		if c.refused[change.Object] && (change.Action == Add || change.Action == Update) {
			c.List[i].Action = Failed
		}
	}
	return nil
}

// reportRefusal records the server's refusal of one change as a problem. It returns any other error.
func (c *Changes) reportRefusal(err error, at postfix.Position, object, what string) error {
	if err != nil && slices.Contains([]mail.Kind{mail.Invalid, mail.Conflict, mail.Limit, mail.NotFound, mail.Exists}, mail.KindOf(err)) {
		c.plan.config.Problemf(at, "refused:"+object[strings.IndexByte(object, ' ')+1:], "%s: %v", what, err)
		c.refused[object] = true
		return nil
	}
	return err
}

// importLine is a record of a generated import.
type importLine struct {
	record  any
	source  postfix.Position
	objects []string // the Change.Object values that it applies
}

// runImport uploads records as JSON lines, and reports each refused line at the source of its record.
func (c *Changes) runImport(lines []importLine, upload func(io.Reader, func(wire.Progress)) (wire.Progress, error)) error {
	if len(lines) == 0 {
		return nil
	}
	var file bytes.Buffer
	for _, l := range lines {
		if err := json.NewEncoder(&file).Encode(l.record); err != nil {
			return err
		}
	}
	var messages []string
	last, err := upload(&file, func(p wire.Progress) { messages = append(messages, p.Errors...) })
	whole, report := postfix.Position{File: lines[0].source.File}, c.plan.config.Notef // without failures, they are warnings
	if last.Failed > 0 {
		report = func(at postfix.Position, format string, args ...any) {
			c.plan.config.Problemf(at, "refused:import", format, args...)
		}
		report(whole, "the server refused %d of %d records", last.Failed, len(lines))
	}
	for _, text := range messages {
		number, rest, _ := strings.Cut(strings.TrimPrefix(text, importName+":"), ": ")
		n, _ := strconv.Atoi(number)
		if n < 1 || n > len(lines) {
			report(whole, "%s", text)
			continue
		}
		report(lines[n-1].source, "%s", rest)
		for _, object := range lines[n-1].objects {
			c.refused[object] = last.Failed > 0
		}
	}
	return err
}

func (c *Changes) importAccounts(ctx context.Context) error { return c.updateAccounts(ctx, c.records) }

// importRoutes gives the domains their routes. It comes after the routes and forwards of single addresses, whose mail
// would otherwise take the domain's route in the meantime.
func (c *Changes) importRoutes(ctx context.Context) error {
	records := accountRecords{}
	isRefused := func(address string) bool { return c.refused["route "+address] }
	for _, r := range c.domainRoutes {
		if c.refused["domain "+r.Name] || slices.ContainsFunc(slices.Collect(maps.Keys(r.AddressRoutes)), isRefused) &&
			!c.plan.config.Problemf(r.Source, "route:"+r.Name, "%s does not get its route unless you accept this problem, because the route of one of its addresses was refused", r.Name) {
			continue
		}
		records.of(r.Login).addDomain(domainRecord{Name: r.Name, Route: r.route.String(), Fallback: r.fallback.String(),
			RoutePassword: r.route.Password, FallbackPassword: r.fallback.Password})
	}
	return c.updateAccounts(ctx, records)
}

func (c *Changes) updateAccounts(ctx context.Context, records accountRecords) error {
	var lines []importLine
	for _, login := range slices.Sorted(maps.Keys(records)) {
		l := importLine{records[login], c.plan.Accounts[login].Source, []string{c.plan.Accounts[login].object(login)}}
		l.objects = append(l.objects, "allowance "+string(login))
		for _, d := range records[login].Domains {
			l.objects = append(l.objects, "domain "+d.Name)
		}
		lines = append(lines, l)
	}
	return c.runImport(lines, func(file io.Reader, onProgress func(wire.Progress)) (wire.Progress, error) {
		return c.server.client.UpdateAccounts(ctx, file, string(directory.FormatJSONLines), importName, false, onProgress)
	})
}

func (c *Changes) importSenders(ctx context.Context) error {
	var lines []importLine
	for _, s := range c.senders {
		lines = append(lines, importLine{wire.ListEntry{Whom: s.Pattern, List: s.list(), Reason: s.Reason}, s.Source, []string{"sender " + s.Pattern}})
	}
	return c.runImport(lines, func(file io.Reader, onProgress func(wire.Progress)) (wire.Progress, error) {
		// Sure admits top-level domains. The plan has no entry that covers a hosted domain.
		return c.server.client.ImportEntries(ctx, file, importName, client.ListFilter{}, wire.ListPut{Sure: true}, onProgress)
	})
}

func (c *Changes) putMailboxes(ctx context.Context) error {
	for _, r := range c.mailboxes {
		object := r.object(r.login)
		if err := c.reportRefusal(r.put(ctx, c.server.client), r.Source, object, object+" is not applied, so its mail may be rejected"); err != nil {
			return err
		}
	}
	return nil
}

// putForwards adds the forwards. If the server refuses one, its mailbox domain becomes a catch-all domain, so that
// mail for the address is still accepted.
func (c *Changes) putForwards(ctx context.Context) error {
	widened := map[*Domain]bool{}
	var first, last []forwardRequest
	for _, f := range c.forwards {
		if f.isTooLarge { // the server must refuse this group, and not a nested group
			last = append(last, f)
		} else {
			first = append(first, f)
		}
	}
	for _, f := range slices.Concat(first, last) {
		refusal := f.put(ctx, c.server.client)
		if err := c.reportRefusal(refusal, f.Source, "forward "+f.From, f.From+" is not forwarded, and "+f.domain.fate()); err != nil {
			return err
		}
		d, kind := f.domain, string(directory.KindCatchAll)
		if refusal == nil || d.Kind != directory.KindMailbox || d.Login == "" || widened[d] || c.server.domains[d.Name].Kind == kind {
			continue
		}
		widened[d] = true
		_, err := c.server.client.SetDomain(ctx, mail.Domain(d.Name), wire.DomainPatch{Kind: &kind})
		if err == nil {
			c.note(Update, "domain "+d.Name, f.Source, "kind mailbox → catch-all, because a forward was refused")
		}
		if err := c.reportRefusal(err, d.Source, "domain "+d.Name, d.Name+" does not accept that address"); err != nil {
			return err
		}
	}
	return nil
}

// putRecipients enforces each list only once it is complete.
func (c *Changes) putRecipients(ctx context.Context) error {
	for _, r := range c.recipients {
		name := mail.Domain(r.domain.Name)
		_, err := c.server.client.PutRecipients(ctx, name, wire.RecipientsList{Addresses: r.addresses})
		if err == nil {
			_, err = c.server.client.SetDomainFilter(ctx, name, wire.Filters{policy.KeyRecipients: policy.Listed})
		}
		if err := c.reportRefusal(err, r.domain.Source, "recipients "+r.domain.Name, fmt.Sprintf("the recipient list of %s is not applied", name)); err != nil {
			return err
		}
	}
	return nil
}

func (c *Changes) grantNetworks(ctx context.Context) (err error) {
	for _, r := range c.networks {
		if c.server.has(r.login) {
			patch := wire.AccountPatch{AddRelayNetworks: r.networks}
			if r.sendAs != nil {
				patch.SendAs = &r.sendAs
			}
			_, err = c.server.client.SetAccount(ctx, r.login, patch)
		} else {
			_, err = c.server.client.AddAccount(ctx, wire.Account{Login: r.login, Plan: string(directory.PlanPaid), RelayNetworks: r.networks, SendAs: r.sendAs, LoginAddress: new(false)})
		}
		if err := c.reportRefusal(err, c.plan.config.Position("mynetworks"), "account "+string(r.login), "mynetworks is not applied"); err != nil {
			return err
		}
	}
	return nil
}
