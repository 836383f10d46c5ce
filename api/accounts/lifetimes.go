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

// DomainLifetimes returns a domain's delay warning time and queue lifetime, or zero values if they cannot be read.
func DomainLifetimes(n Node, d *directory.Domain) spool.Lifetimes {
	record, _ := n.Spool().Lifetimes(spool.AccountQueue(d.Login), d.Name, d.Created)
	return record.Lifetimes
}

func formatLifetime(d time.Duration) string {
	if d == 0 {
		return ""
	}
	return mail.FormatDuration(d)
}

// parseLifetime parses *raw into *dst, or does nothing if raw is nil. name identifies the field in errors.
func parseLifetime(dst *time.Duration, name string, raw *string) (err error) {
	if raw == nil {
		return nil
	}
	switch text := strings.ToLower(strings.TrimSpace(*raw)); text {
	case "", "none", "never", "off":
		*dst = 0
	default:
		if *dst, err = mail.ParseDuration(text); err != nil {
			return mail.InvalidField(name, "invalid duration %q; use a value such as 36h, 5d or none", *raw)
		}
	}
	return nil
}

// LifetimesChange is a planned change to a domain's delay warning time and queue lifetime.
type LifetimesChange struct {
	domain               mail.Domain
	old, new             spool.Lifetimes
	bounces, bounceBytes int64 // queued mail that exceeds a new or lowered MaxAge
}

// PlanLifetimes validates a change to a domain's lifetimes. It counts the queued mail that the change would bounce,
// using message ages as of the given time.
func PlanLifetimes(n Node, d *directory.Domain, raw directory.RawLifetimes, at mail.Time) (c LifetimesChange, err error) {
	c = LifetimesChange{domain: d.Name, old: DomainLifetimes(n, d)}
	c.new = c.old
	if err := parseLifetime(&c.new.DelayAfter, "delay_after", raw.DelayAfter); err != nil {
		return c, err
	}
	if err := parseLifetime(&c.new.MaxAge, "max_age", raw.MaxAge); err != nil {
		return c, err
	}
	if err := c.new.Check(); err != nil {
		return c, err
	}
	if age := c.new.MaxAge; age != 0 && (c.old.MaxAge == 0 || age < c.old.MaxAge) {
		c.bounces, c.bounceBytes, err = n.Spool().CountOlderThan(spool.AccountQueue(d.Login), d.Name, age, at)
	}
	return c, err
}

// checkConfirmed returns mail.Conflict if the change would bounce more than maxBounces messages, the number that
// the user has confirmed.
func (c *LifetimesChange) checkConfirmed(maxBounces int64) error {
	if c.bounces <= maxBounces {
		return nil
	}
	err := mail.FieldErrorf("max_age", "queued mail for %s would bounce (messages: %d, %s), "+
		"so the queue lifetime and delay warning were not changed; to confirm: bsmtpd domain set %[1]s --max-age %[4]s",
		c.domain, c.bounces, mail.Size(c.bounceBytes), formatLifetime(c.new.MaxAge))
	return &mail.Error{Kind: mail.Conflict, Code: mail.CodeConfirmationRequired, Err: err}
}

// Write commits the lifetimes that have changed.
func (c *LifetimesChange) Write(ctx context.Context, n Node) error {
	if c.new == c.old {
		return nil
	}
	return command.Do(ctx, n, spool.SetLifetimes{Domain: c.domain, Lifetimes: c.new, By: endpoint.CallerOf(ctx).Name,
		KeepDelayAfter: c.new.DelayAfter == c.old.DelayAfter, KeepMaxAge: c.new.MaxAge == c.old.MaxAge})
}

// dryRunCountTTL is how long the bounce count from a dry run can be confirmed. The count is repeated as of the time
// of the dry run, because in a busy queue more mail reaches the lifetime all the time.
const dryRunCountTTL = time.Hour

func (h *DomainHandler) setLifetimes(ctx context.Context, in *struct {
	endpoint.DomainPath
	Body wire.LifetimesPatch
}) (*endpoint.Response[wire.DomainLifetimes], error) {
	d, err := endpoint.LookupDomain(h.Node.Directory(), in.Domain)
	if err != nil {
		return nil, err
	}
	at := h.Node.Now()
	if countedAt := in.Body.Counted; countedAt.Before(at.Std()) && countedAt.After(at.Add(-dryRunCountTTL).Std()) {
		at = mail.At(countedAt)
	}
	c, err := PlanLifetimes(h.Node, d, directory.RawLifetimes{DelayAfter: in.Body.DelayAfter, MaxAge: in.Body.MaxAge}, at)
	if err == nil && !in.Body.DryRun {
		if err = c.checkConfirmed(in.Body.Returns); err == nil {
			err = c.Write(ctx, h.Node)
		}
	}
	if err != nil {
		return nil, err
	}
	out := wire.DomainLifetimes{DelayAfter: formatLifetime(c.new.DelayAfter), MaxAge: formatLifetime(c.new.MaxAge), Modified: c.new != c.old,
		Returns: c.bounces, ReturnsBytes: c.bounceBytes, Counted: at.Std(), NoEffect: lifetimesNoEffect(d, c.new)}
	return endpoint.Respond(out), nil
}

// writeWithLifetimes writes a domain and the lifetimes given in w. It fails if they would bounce queued mail,
// because such a request cannot confirm that.
func (h *DomainHandler) writeWithLifetimes(ctx context.Context, w *wire.Domain, d directory.Domain, ifVersion uint64) (*endpoint.Response[wire.Put], error) {
	if old, err := endpoint.LookupDomain(h.Node.Directory(), d.Name); err == nil {
		d.Created = old.Created
	}
	c, err := PlanLifetimes(h.Node, &d, rawLifetimes(w.DelayAfter, w.MaxAge), h.Node.Now())
	if err == nil {
		err = c.checkConfirmed(0)
	}
	if err != nil {
		return nil, err
	}
	d.Created = 0
	out, err := h.writeDomain(ctx, d, ifVersion, w.Filter, directory.RouteUnstated)
	if err == nil {
		out.Body.Modified = out.Body.Modified || c.new != c.old
		out.Body.NoEffect = joinNotes(out.Body.NoEffect, lifetimesNoEffect(&d, c.new))
		err = c.Write(ctx, h.Node)
	}
	return out, err
}

// rawLifetimes builds a directory.RawLifetimes in which empty values are unset.
func rawLifetimes(delayAfter, maxAge string) (raw directory.RawLifetimes) {
	if delayAfter != "" {
		raw.DelayAfter = &delayAfter
	}
	if maxAge != "" {
		raw.MaxAge = &maxAge
	}
	return raw
}

// importLifetimes stores the imported lifetimes of a domain that has already been written, and returns the changes.
func (imp *importer) importLifetimes(name mail.Domain, raw directory.RawLifetimes) (changed []wire.Field, err error) {
	if raw == (directory.RawLifetimes{}) {
		return nil, nil
	}
	d, err := imp.node.Directory().Domain(name)
	if err != nil || d == nil {
		return nil, err
	}
	c, err := PlanLifetimes(imp.node, d, raw, imp.node.Now())
	if err == nil {
		err = c.checkConfirmed(0)
	}
	if err == nil {
		err = c.Write(imp.ctx, imp.node)
	}
	if kind := mail.KindOf(err); kind == mail.Invalid || kind == mail.Conflict {
		imp.reject(fmt.Sprintf("domain %s: %v", name, err))
		return nil, nil
	}
	for _, f := range []wire.Field{
		{Name: "delay_after", Old: formatLifetime(c.old.DelayAfter), New: formatLifetime(c.new.DelayAfter)},
		{Name: "max_age", Old: formatLifetime(c.old.MaxAge), New: formatLifetime(c.new.MaxAge)},
	} {
		if f.Old != f.New {
			changed = append(changed, f)
		}
	}
	if len(changed) > 0 {
		imp.noteNoEffect(lifetimesNoEffect(d, c.new))
	}
	return changed, err
}

// hasSameLifetimes reports whether the imported lifetimes would leave a domain unchanged.
func (imp *importer) hasSameLifetimes(d *directory.Domain, raw directory.RawLifetimes) bool {
	if raw == (directory.RawLifetimes{}) {
		return true
	}
	c, err := PlanLifetimes(imp.node, d, raw, imp.node.Now())
	return err == nil && c.new == c.old
}
