package accounts

import (
	"context"
	"fmt"
	"strings"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// DomainAges are none where they cannot be read.
func DomainAges(n Node, d *directory.Domain) spool.Lifetimes {
	row, _ := n.Spool().Lifetimes(spool.AccountQueue(d.Login), d.Name, d.Created)
	return row.Lifetimes
}

func ageText(d time.Duration) string {
	if d == 0 {
		return ""
	}
	return mail.FormatDuration(d)
}

// readAge changes an age to what somebody has said; nil: he has said nothing.
func readAge(age *time.Duration, name string, said *string) (err error) {
	if said == nil {
		return nil
	}
	switch text := strings.ToLower(strings.TrimSpace(*said)); text {
	case "", "none", "never", "off":
		*age = 0
	default:
		if *age, err = mail.ParseDuration(text); err != nil {
			return mail.Fail(mail.Invalid, fmt.Sprintf("%s: invalid duration %q; use a value such as 36h, 5d or none", name, *said))
		}
	}
	return nil
}

// AgesChange is what becomes of a domain's ages.
type AgesChange struct {
	domain         mail.Domain
	old, new       spool.Lifetimes
	returns, bytes int64 // what waits and is older than a greatest age that is new, or lower
}

// PlanAges counts the mail that was too old at a time.
func PlanAges(n Node, d *directory.Domain, said directory.RawLifetimes, at mail.Time) (c AgesChange, err error) {
	c = AgesChange{domain: d.Name, old: DomainAges(n, d)}
	c.new = c.old
	if err := readAge(&c.new.DelayAfter, "delay_after", said.DelayAfter); err != nil {
		return c, err
	}
	if err := readAge(&c.new.MaxAge, "max_age", said.MaxAge); err != nil {
		return c, err
	}
	if err := c.new.Check(); err != nil {
		return c, err
	}
	if age := c.new.MaxAge; age != 0 && (c.old.MaxAge == 0 || age < c.old.MaxAge) {
		c.returns, c.bytes, err = n.Spool().CountOlderThan(spool.AccountQueue(d.Login), d.Name, age, at)
	}
	return c, err
}

// agreed refuses a change that returns more messages than somebody has agreed to.
func (c *AgesChange) agreed(most int64) error {
	if c.returns <= most {
		return nil
	}
	return mail.Fail(mail.Conflict, fmt.Sprintf("max_age: queued mail for %s would bounce (messages: %d, %s), so the queue lifetime and delay warning were not changed; "+
		"to confirm: bsmtpd domain set %[1]s --max-age %[4]s",
		c.domain, c.returns, mail.Size(c.bytes), ageText(c.new.MaxAge)))
}

func (c *AgesChange) Write(ctx context.Context, n Node) error {
	if c.new == c.old {
		return nil
	}
	return command.Do(ctx, n, spool.SetLifetimes{Domain: c.domain, Lifetimes: c.new, By: endpoint.CallerOf(ctx).Name,
		KeepDelayAfter: c.new.DelayAfter == c.old.DelayAfter, KeepMaxAge: c.new.MaxAge == c.old.MaxAge})
}

// countLife is how long the count of a dry run can be agreed to. In a busy queue more mail reaches the age all the time.
const countLife = time.Hour

func (h *DomainHandler) setAges(ctx context.Context, in *struct {
	endpoint.DomainPath
	Body wire.AgesPatch
}) (*endpoint.Response[wire.DomainAges], error) {
	d, err := endpoint.LookupDomain(h.Node.Directory(), in.Domain)
	if err != nil {
		return nil, err
	}
	at := h.Node.Now()
	if then := in.Body.Counted; then.Before(at.Std()) && then.After(at.Add(-countLife).Std()) {
		at = mail.At(then)
	}
	c, err := PlanAges(h.Node, d, directory.RawLifetimes{DelayAfter: in.Body.DelayAfter, MaxAge: in.Body.MaxAge}, at)
	if err == nil && !in.Body.DryRun {
		if err = c.agreed(in.Body.Returns); err == nil {
			err = c.Write(ctx, h.Node)
		}
	}
	if err != nil {
		return nil, err
	}
	return &endpoint.Response[wire.DomainAges]{Body: wire.DomainAges{DelayAfter: ageText(c.new.DelayAfter), MaxAge: ageText(c.new.MaxAge), Returns: c.returns, ReturnsBytes: c.bytes, Counted: at.Std(), NoEffect: inertAges(d, c.new)}}, nil
}

// withAges writes a domain, and the ages that its object names. Nobody has agreed that mail goes back.
func (h *DomainHandler) withAges(ctx context.Context, w *wire.Domain, d directory.Domain, ifVersion uint64) (*endpoint.Response[wire.Put], error) {
	if old, err := endpoint.LookupDomain(h.Node.Directory(), string(d.Name)); err == nil {
		d.Created = old.Created
	}
	c, err := PlanAges(h.Node, &d, agesSaid(w.DelayAfter, w.MaxAge), h.Node.Now())
	if err == nil {
		err = c.agreed(0)
	}
	if err != nil {
		return nil, err
	}
	d.Created = 0
	out, err := h.writeDomain(ctx, d, ifVersion, w.Filter, directory.RouteUnstated)
	if err == nil {
		out.Body.NoEffect = joinNotes(out.Body.NoEffect, inertAges(&d, c.new))
		err = c.Write(ctx, h.Node)
	}
	return out, err
}

// agesSaid leaves out those that are empty.
func agesSaid(delayAfter, maxAge string) (said directory.RawLifetimes) {
	if delayAfter != "" {
		said.DelayAfter = &delayAfter
	}
	if maxAge != "" {
		said.MaxAge = &maxAge
	}
	return said
}

// importAges writes what a file says of the ages of a domain that has been written, and tells what is another.
func (m *importer) importAges(name mail.Domain, said directory.RawLifetimes) (changed []wire.Field, err error) {
	if said == (directory.RawLifetimes{}) || m.triedAges[name] {
		return nil, nil
	}
	d, err := m.to.Directory().Domain(name)
	if err != nil || d == nil {
		return nil, err
	}
	c, err := PlanAges(m.node, d, said, m.node.Now())
	if err == nil {
		err = c.agreed(0)
	}
	if err == nil && !m.DryRun {
		err = c.Write(m.ctx, m.node)
	}
	if kind := mail.KindOf(err); kind == mail.Invalid || kind == mail.Conflict {
		m.refuse(fmt.Sprintf("domain %s: %v", name, err))
		return nil, nil
	}
	for _, f := range []wire.Field{
		{Name: "delay_after", Old: ageText(c.old.DelayAfter), New: ageText(c.new.DelayAfter)},
		{Name: "max_age", Old: ageText(c.old.MaxAge), New: ageText(c.new.MaxAge)},
	} {
		if f.Old != f.New {
			changed = append(changed, f)
		}
	}
	if len(changed) > 0 {
		m.noteNoEffect(inertAges(d, c.new))
	}
	if m.DryRun && len(changed) > 0 {
		m.triedAges[name] = true
	}
	return changed, err
}

// sameAges reports that a file says nothing new of a domain's ages.
func (m *importer) sameAges(d *directory.Domain, said directory.RawLifetimes) bool {
	c, err := PlanAges(m.node, d, said, m.node.Now())
	return err == nil && c.new == c.old || m.triedAges[d.Name]
}
