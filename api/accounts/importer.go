package accounts

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

// puts is where an importer writes: the node, or a trial.
type puts interface {
	command.Proposer
	Directory() directory.Reader
}

// trial is a node on which changes are only tried.
type trial struct {
	node Node
	dir  *directory.DryRun
}

func (t trial) Directory() directory.Reader { return t.dir.Reader }

// ProposeCommand implements command.Proposer.
func (t trial) ProposeCommand(_ context.Context, req command.Request) (any, error) {
	switch cmd := req.Command().(type) {
	case directory.PutAccounts:
		return t.dir.PutAccounts(cmd, t.node.Now())
	case directory.PutDomains:
		return t.dir.PutDomains(cmd, t.node.Now())
	}
	return nil, req.Unsupported()
}

// importer writes records in batches.
type importer struct {
	*endpoint.Reporter
	to      puts
	node    Node
	ctx     context.Context
	telling bool // of every change

	filters map[mail.Domain]policy.Settings        // what the file says of those that are being written
	ages    map[mail.Domain]directory.RawLifetimes // likewise

	// What a dry run would have changed so far. A later line for the same object has the same values.
	triedFilter map[policy.Scope]bool
	triedAges   map[mail.Domain]bool

	reachable func(context.Context, mail.Address) error // says of which contact no letter will ever come
	asked     int                                       // for how many

	inertSettings func(directory.Reader, policy.Scope, policy.Settings) string // explains settings that have no effect
	noEffectLine  int                                                          // the last line that noteNoEffect counted

	file string
	line int                 // of the record that is looked at
	from map[mail.Domain]int // the lines of those that are being written
}

// refuse counts a record that was read and could not be written, and says where it stands.
func (m *importer) refuse(text string) { m.Fail(fmt.Sprintf("%s:%d: %s", m.file, m.line, text)) }

// newImporter makes one for a file. changes: a dry run tells each of them.
func (h *ImportHandler) newImporter(ctx context.Context, p *endpoint.Reporter, file string, changes bool) importer {
	m := importer{Reporter: p, file: file, reachable: h.Accounts.reachable, from: map[mail.Domain]int{}, to: h.Node, node: h.Node, filters: map[mail.Domain]policy.Settings{}, ages: map[mail.Domain]directory.RawLifetimes{}, ctx: ctx, telling: changes && p.DryRun}
	m.inertSettings = h.Settings.inertSettings
	if p.DryRun {
		m.to = trial{h.Node, directory.NewDryRun(h.Node.Directory())}
		m.triedFilter, m.triedAges = map[policy.Scope]bool{}, map[mail.Domain]bool{}
	}
	return m
}

// checkNames refuses a new domain without a dot, which is usually free text such as "none". It only warns if the
// record may come from an export, because an export must import into a new server.
func (m *importer) checkNames(mayBeExport bool, domains ...directory.Domain) error {
	for _, d := range domains {
		if strings.Contains(string(d.Name), ".") {
			continue
		}
		if old, err := m.to.Directory().Domain(d.Name); old != nil || err != nil {
			continue
		}
		if !mayBeExport {
			return fmt.Errorf("domain %s %s; use the full name, such as jansen.example, or add it with \"bsmtpd domain add\"", d.Name, wire.NoDot)
		}
		m.Warn(fmt.Sprintf("%s:%d: domain %s %s, so it cannot receive mail from the Internet; it is imported anyway", m.file, m.line, d.Name, wire.NoDot))
	}
	return nil
}

// stopped is the error of an import that cannot go on. What was imported so far stays,
// and the same file can be imported again.
func (m *importer) stopped(what string, err error) error {
	return &mail.Error{Kind: mail.KindOf(err),
		Err: fmt.Errorf("the import stopped after %d %s: %w; it is safe to import the file again", m.Done, what, err)}
}

// accountImporter writes accounts with their domains.
type accountImporter struct {
	importer
	batch []directory.Record
	seen  map[mail.Login]bool // in batch
}

func (m *accountImporter) add(rec directory.Record, err error) error {
	m.Seen++
	if err != nil {
		m.Fail(err.Error())
		return m.SendIfDue()
	}
	// Of one account's records the later sees what the earlier has changed.
	if m.seen[rec.Account.Login] {
		if err := m.commit(); err != nil {
			return err
		}
	}
	m.seen[rec.Account.Login] = true
	if m.batch = append(m.batch, rec); len(m.batch) < directory.MaxBatch {
		return nil
	}
	return m.commit()
}

// commit writes the accounts of the batch, then the domains of those that were taken.
func (m *accountImporter) commit() error {
	batch := m.batch
	m.batch = m.batch[:0]
	clear(m.seen)
	if len(batch) == 0 {
		return nil
	}
	taken, err := m.putAccounts(batch)
	if err == nil {
		err = m.putDomains(taken)
	}
	if err != nil {
		return m.stopped("accounts", err)
	}
	return m.SendIfDue()
}

// putAccounts gives the records whose accounts were taken.
func (m *accountImporter) putAccounts(batch []directory.Record) (taken []directory.Record, err error) {
	for tries := patchTries; len(batch) > 0; tries-- {
		cmd := directory.PutAccounts{By: endpoint.CallerOf(m.ctx).Name}
		var recs []directory.Record
		var olds []*directory.Account
		for _, rec := range batch {
			m.line = rec.Line
			if err := m.checkNames(rec.IsComplete(), rec.Domains...); err != nil {
				m.refuse(err.Error())
				continue
			}
			old, err := m.to.Directory().Account(rec.Account.Login)
			item := directory.PutAccount{Account: rec.Merge(old), IfVersion: versionOf(old)}
			switch {
			case rec.IsComplete(): // writes a damaged row anew, too
				item.IfVersion = directory.AnyVersion
			case mail.KindOf(err) == mail.Broken:
				m.refuse(err.Error())
				continue
			case err != nil:
				return taken, err
			}
			cmd.Items, recs, olds = append(cmd.Items, item), append(recs, rec), append(olds, old)
		}
		if len(recs) == 0 {
			break
		}
		answers, err := command.Propose(m.ctx, m.to, cmd)
		if err == nil && len(answers) != len(recs) {
			err = fmt.Errorf("the node returned %d results for %d items", len(answers), len(recs))
		}
		if err != nil {
			return taken, err
		}
		batch = nil
		for i, p := range answers {
			m.line = recs[i].Line
			if err := p.Err(); err != nil {
				// Somebody may have changed the row since it was read.
				if now, _ := m.to.Directory().Account(recs[i].Account.Login); tries > 1 && !recs[i].IsComplete() && versionOf(now) != versionOf(olds[i]) {
					batch = append(batch, recs[i])
					continue
				}
				m.refuse(err.Error())
				continue
			}
			change, err := m.setFilter(policy.Scope{Login: recs[i].Account.Login}, recs[i].Filter)
			if err != nil {
				return taken, err
			}
			m.doneAccount(p, olds[i], &cmd.Items[i].Account, change)
			taken = append(taken, recs[i])
		}
	}
	return taken, nil
}

func versionOf(a *directory.Account) uint64 {
	if a == nil {
		return 0
	}
	return a.Version
}

func (m *importer) doneAccount(p directory.PutResult, old, now *directory.Account, filter []wire.Field) {
	m.Done++
	m.checkContact(old, now)
	switch {
	case p.Created:
		m.Created++
	case old != nil && p.Version == old.Version && len(filter) == 0:
		m.Unchanged++
		return
	}
	if m.telling {
		c := wire.Change{Object: "account/" + string(now.Login), New: p.Created}
		for _, d := range directory.Differences(old, now) {
			c.Fields = append(c.Fields, wire.Field(d))
		}
		c.Fields = append(c.Fields, filter...)
		m.Changes = append(m.Changes, c)
	}
}

// putDomains writes the domains of the records.
func (m *accountImporter) putDomains(recs []directory.Record) error {
	provider := m.to.Directory().ProviderDomains
	var items []directory.PutDomain
	for _, rec := range recs {
		m.line = rec.Line
		for i, d := range rec.Domains {
			if slices.Contains(provider, d.Name) {
				m.refuse(fmt.Sprintf("domain %s is a provider domain and cannot belong to account %s", d.Name, d.Login))
				continue
			}
			old, err := m.to.Directory().Domain(d.Name)
			if err != nil && mail.KindOf(err) != mail.Broken {
				return err
			}
			it := directory.PutDomain{Domain: rec.MergeDomain(i, old), IfVersion: directory.AnyVersion}
			items = append(items, it)
			m.filters[d.Name], m.ages[d.Name], m.from[d.Name] = rec.DomainFilters[d.Name], rec.Lifetimes[d.Name], rec.Line
		}
	}
	for part := range slices.Chunk(items, directory.MaxBatch) {
		if _, err := m.write(part); err != nil {
			return err
		}
	}
	return nil
}

// write puts domains, and gives what became of those that were taken.
func (m *importer) write(items []directory.PutDomain) (taken []directory.PutResult, err error) {
	olds, warnings := make([]*directory.Domain, len(items)), make([]string, len(items))
	for i, it := range items {
		olds[i], _ = m.to.Directory().Domain(it.Domain.Name) // PutDomains tells what is wrong with it
		warnings[i] = dropFormerRoute(&items[i].Domain, olds[i])
	}
	answers, err := command.Propose(m.ctx, m.to, directory.PutDomains{Items: items, By: endpoint.CallerOf(m.ctx).Name})
	if err == nil && len(answers) != len(items) {
		err = fmt.Errorf("the node returned %d results for %d items", len(answers), len(items))
	}
	if err != nil {
		return nil, err
	}
	for i, p := range answers {
		old, d := olds[i], items[i].Domain
		m.line = m.from[d.Name]
		delete(m.from, d.Name)
		if err := p.Err(); err != nil {
			m.refuse(err.Error())
			continue
		}
		taken = append(taken, p)
		if warnings[i] != "" {
			m.Warn(fmt.Sprintf("%s:%d: %s", m.file, m.line, warnings[i]))
		}
		filter, err := m.setFilter(policy.Scope{Login: d.Login, Domain: d.Name}, m.filters[d.Name])
		if err != nil {
			return taken, err
		}
		ages, err := m.importAges(d.Name, m.ages[d.Name])
		if err != nil {
			return taken, err
		}
		filter = append(filter, ages...)
		delete(m.filters, d.Name)
		delete(m.ages, d.Name)
		if old != nil && old.Version == p.Version && len(filter) == 0 {
			continue
		}
		m.Domains++
		if old == nil || old.Route != d.Route {
			m.noteNoEffect(inertRoute(&d))
		}
		if m.telling {
			c := domainChange(old, &d)
			c.Fields = append(c.Fields, filter...)
			m.Changes = append(m.Changes, c)
		}
	}
	return taken, nil
}

func domainChange(old, d *directory.Domain) wire.Change {
	c := wire.Change{Object: "domain/" + string(d.Name), New: old == nil}
	if old == nil {
		old = &directory.Domain{}
	}
	for _, f := range []wire.Field{
		{Name: "account", Old: string(old.Login), New: string(d.Login)},
		{Name: "route", Old: old.Route.String(), New: d.Route.String()},
		{Name: "kind", Old: old.Kind.String(), New: d.Kind.String()},
		{Name: "addresses", Old: strings.Join(old.Addresses, " "), New: strings.Join(d.Addresses, " ")},
	} {
		if f.Old != f.New {
			c.Fields = append(c.Fields, f)
		}
	}
	return c
}

// domainImporter writes domains.
type domainImporter struct {
	importer
	batch []directory.DomainRecord
	seen  map[mail.Domain]bool // in batch
}

func (m *domainImporter) add(rec directory.DomainRecord, err error) error {
	m.Seen++
	if err != nil {
		m.Fail(err.Error())
		return m.SendIfDue()
	}
	if m.seen[rec.Domain.Name] {
		if err := m.commit(); err != nil {
			return err
		}
	}
	m.seen[rec.Domain.Name] = true
	if m.batch = append(m.batch, rec); len(m.batch) < directory.MaxBatch {
		return nil
	}
	return m.commit()
}

func (m *domainImporter) commit() error {
	dir := m.to.Directory()
	var items []directory.PutDomain
	for _, rec := range m.batch {
		m.line = rec.Line
		old, err := dir.Domain(rec.Domain.Name)
		var d directory.Domain
		if err == nil {
			d, err = rec.Merge(old)
		}
		if err == nil {
			err = m.checkNames(true, d)
		}
		if err == nil && slices.Contains(dir.ProviderDomains, d.Name) {
			err = fmt.Errorf("domain %s is a provider domain and cannot belong to account %s", d.Name, d.Login)
		}
		if err != nil {
			m.refuse(err.Error())
			continue
		}
		it := directory.PutDomain{Domain: d}
		if old != nil {
			it.IfVersion = old.Version
			if old.HasSameSettings(&d) && m.sameAges(old, rec.Lifetimes) && len(m.filterChange(policy.Scope{Login: d.Login, Domain: d.Name}, rec.Extra)) == 0 {
				m.Unchanged++
			}
		}
		items = append(items, it)
		m.filters[d.Name], m.ages[d.Name], m.from[d.Name] = rec.Extra, rec.Lifetimes, rec.Line
	}
	m.batch = m.batch[:0]
	clear(m.seen)
	if len(items) == 0 {
		return m.SendIfDue()
	}
	taken, err := m.write(items)
	if err != nil {
		return m.stopped("domains", err)
	}
	for _, p := range taken {
		m.Done++
		if p.Created {
			m.Created++
		}
	}
	return m.SendIfDue()
}
