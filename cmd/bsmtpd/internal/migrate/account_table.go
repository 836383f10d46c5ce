package migrate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/postfix"
	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
)

// AccountColumns are the columns of an AccountTable.
var AccountColumns = []string{"domain", "account", "radius_names", "plan"}

// Limits on an AccountTable.
const (
	maxAccountRowBytes   = 64 << 10
	maxAccountTableBytes = 32 << 20
	maxAccountRows       = 500_000
)

// AccountTable is the operator's choice of an account for each domain, by domain. A row that only chooses an account's
// plan has the key "LOGIN@".
type AccountTable map[string]AccountRow

// AccountRow is a row of an AccountTable.
type AccountRow struct {
	postfix.Position
	Login       mail.Login
	RADIUSNames []string
	Plan        directory.Plan // may be empty
}

// ReadAccountTable reads a CSV file with AccountColumns. name identifies the file in positions and errors.
func ReadAccountTable(r io.Reader, name string, warn textfile.WarnFunc) (AccountTable, error) {
	limited := &io.LimitedReader{R: r, N: maxAccountTableBytes + 1}
	table, err := readAccountRows(limited, name, warn)
	switch lineErr := new(textfile.Error); {
	case limited.N == 0:
		return nil, fmt.Errorf("%s is larger than %d MiB", name, maxAccountTableBytes>>20)
	case errors.As(err, &lineErr):
		return nil, fmt.Errorf("%s: %w", postfix.Position{File: name, Line: lineErr.Line}, lineErr.Err)
	case err != nil:
		return nil, fmt.Errorf("%s is empty; it needs the columns %s", name, strings.Join(AccountColumns, ", "))
	}
	return table, nil
}

func readAccountRows(r io.Reader, name string, warn textfile.WarnFunc) (AccountTable, error) {
	in, err := textfile.NewReader(r, maxAccountRowBytes, textfile.MatchColumns(AccountColumns[:1]))
	if err != nil {
		return nil, err
	}
	columns, err := in.Match(textfile.Schema{Names: AccountColumns, Similar: map[string]string{"login": "account"}}, warn)
	table := AccountTable{}
	for err == nil {
		var line int
		var cells []string
		if line, cells, err = in.Read(); errors.Is(err, io.EOF) {
			return table, nil
		}
		var values [4]string
		for i, cell := range cells {
			if columns[i] >= 0 {
				values[columns[i]] = cell
			}
		}
		if err == nil {
			if err = table.add(postfix.Position{File: name, Line: line}, values[0], values[1], values[2], values[3]); err != nil {
				err = &textfile.Error{Line: line, Err: err}
			}
		}
	}
	return nil, err
}

// ParsePlan parses the name of a service plan, which may be empty.
func ParsePlan(name string) (directory.Plan, error) {
	plan := directory.Plan(strings.ToLower(name))
	_, err := directory.CheckAccount(directory.Account{Login: "x", Plan: plan})
	return plan, err
}

func (t AccountTable) add(at postfix.Position, domain, login, names, plan string) (err error) {
	row, domain := AccountRow{Position: at}, postfix.Normalize(domain)
	if domain == "" && login != "" && names == "" {
		domain = strings.ToLower(login) + "@"
	} else if _, err := mail.ParseDomain(domain); err != nil {
		return err
	}
	if row.Plan, err = ParsePlan(plan); err != nil {
		return err
	}
	if login == "" {
		return fmt.Errorf("%s has no account", domain)
	}
	if row.Login, err = mail.ParseLogin(strings.ToLower(login)); err != nil {
		return err
	}
	if row.RADIUSNames, err = directory.ParseRADIUSNames(names); err != nil {
		return err
	}
	account, err := directory.CheckAccount(directory.Account{Login: row.Login, RADIUSNames: row.RADIUSNames})
	switch first, isListed := t[domain]; {
	case err != nil:
		return err
	case isListed && first.Login != row.Login:
		return fmt.Errorf("line %d gives %s to account %s", first.Line, domain, first.Login)
	case first.Plan != "" && row.Plan != "" && first.Plan != row.Plan:
		return errOtherPlan(first)
	case len(t) == maxAccountRows:
		return fmt.Errorf("the table has more than %d domains", maxAccountRows)
	default:
		row.RADIUSNames = append(first.RADIUSNames, account.RADIUSNames...)
		row.Plan = cmp.Or(row.Plan, first.Plan)
	}
	t[domain] = row
	return nil
}

func errOtherPlan(first AccountRow) error {
	return fmt.Errorf("line %d gives account %s the %s plan; an account has one plan, so change or empty either cell",
		first.Line, first.Login, first.Plan)
}

// choosePlans gives each account the service plan of its rows, or else Options.Plan.
func (p *planner) choosePlans() error {
	chosen := map[mail.Login]AccountRow{}
	for _, row := range slices.SortedFunc(maps.Values(p.opts.Accounts), func(a, b AccountRow) int { return a.Line - b.Line }) {
		if first := chosen[row.Login]; first.Plan == "" {
			chosen[row.Login] = row
		} else if row.Plan != "" && row.Plan != first.Plan {
			return fmt.Errorf("%s: %w", row.Position, errOtherPlan(first))
		}
	}
	for login, a := range p.Accounts {
		a.Plan = cmp.Or(chosen[login].Plan, p.opts.Plan)
	}
	return nil
}

// planAccountTable gives the accounts their RADIUS names, and reports the rows that do not apply.
func (p *planner) planAccountTable() error {
	owners := map[string]mail.Login{}
	for login, a := range p.server.accounts {
		for _, name := range append(slices.Clone(a.RADIUSNames), string(login)) {
			owners[name] = login
		}
	}
	for _, name := range slices.Sorted(maps.Keys(p.opts.Accounts)) {
		row, d := p.opts.Accounts[name], p.domains[name]
		switch {
		case strings.HasSuffix(name, "@"):
			if a := p.Accounts[row.Login]; a == nil || a.Owner != "" {
				p.cfg.Problemf(row.Position, "account:"+string(row.Login), "%s is not a migrated account, so this row has no effect", row.Login)
			}
		case d == nil || d.Login == "":
			p.cfg.Problemf(row.Position, "domain:"+name, "%s is not a migrated domain of a customer, so this row has no effect", name)
			continue
		case d.Login != row.Login:
			p.cfg.Problemf(row.Position, "domain:"+name, "%s already belongs to account %s; to move it, run \"bsmtpd account add %s\" if needed and \"bsmtpd domain set %[1]s --account %[3]s\", and repeat this command", name, d.Login, row.Login)
			continue
		case p.Accounts[row.Login].Owner != "" || isSharedAccount(row.Login):
			return fmt.Errorf("%s: %s is the login of a mailbox or of the relay networks; choose another account", row.Position, row.Login)
		}
		for _, user := range row.RADIUSNames {
			switch other := owners[user]; {
			case other == "" && (p.Accounts[mail.Login(user)] == nil || user == string(row.Login)):
				owners[user], p.Accounts[row.Login].RADIUSNames = row.Login, append(p.Accounts[row.Login].RADIUSNames, user)
			case other != row.Login:
				p.cfg.Problemf(row.Position, "account:"+string(row.Login), "the RADIUS name %s belongs to another account, so it is not added to %s", user, row.Login)
			}
		}
	}
	unnamed := slices.DeleteFunc(p.newPushDomains(), func(d *Domain) bool { return p.opts.Accounts[d.Name].Login != "" })
	if len(unnamed) > 0 {
		p.cfg.Notef(unnamed[0].Source, "push domains whose account is named after the domain: %d, such as %s; for delivery at login, name the accounts with --accounts", len(unnamed), unnamed[0].Name)
	}
	return nil
}

// compareRADIUSNames adds the names that an account lacks.
func (c *Changes) compareRADIUSNames(login mail.Login) {
	if a := c.plan.Accounts[login]; len(a.RADIUSNames) > 0 && c.hasAccount(login) {
		c.note(Add, "radius-names "+string(login), a.Source, "%s", strings.Join(a.RADIUSNames, ", "))
		c.radiusNames = append(c.radiusNames, login)
	}
}

// putRADIUSNames is separate from the import of the accounts, so that a refused name does not keep out their domains.
func (c *Changes) putRADIUSNames(ctx context.Context) error {
	for _, login := range c.radiusNames {
		a := c.plan.Accounts[login]
		_, err := c.server.client.SetAccount(ctx, login, wire.AccountPatch{AddRADIUSNames: a.RADIUSNames})
		if err := c.reportRefusal(err, a.Source, "radius-names "+string(login), "the RADIUS names of "+string(login)+" are not added"); err != nil {
			return err
		}
	}
	return nil
}
