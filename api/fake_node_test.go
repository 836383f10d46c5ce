package api

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/account/inbox"
	"bsmtpd/account/relay"
	"bsmtpd/account/relay/registration"
	"bsmtpd/api/endpoint"
	"bsmtpd/cluster/dryrun"
	"bsmtpd/filter/ldapsync/sources"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/lists"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/command"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
	"bsmtpd/spool/history"
)

// ProposeCommand implements command.Proposer.
func (fx *fixture) ProposeCommand(ctx context.Context, req command.Request) (any, error) {
	switch cmd := req.Command().(type) {
	case inbox.Revoke:
		links, err := applyWithResult(fx, func(txn *spool.Txn) ([]inbox.Link, error) { return cmd.Apply(txn.Tx, txn.Now) })
		return len(links), err
	case relay.PutServer:
		return nil, fx.PutServer(ctx, cmd)
	case relay.RemoveServer:
		return nil, fx.RemoveServer(ctx, cmd)
	case registration.Remove:
		return nil, fx.RemoveServer(ctx, cmd.Server)
	case registration.Withdraw:
		return nil, fx.apply(func(txn *spool.Txn) error { return cmd.Apply(txn.Tx, txn.Now) })
	case relay.PutForward:
		return nil, fx.PutForward(ctx, cmd)
	case relay.RemoveForward:
		return nil, fx.RemoveForward(ctx, cmd)
	case credentials.Put:
		return fx.PutSecrets(ctx, cmd)
	case credentials.Remove:
		return nil, fx.RemoveSecret(ctx, cmd)
	case relay.PutDKIM:
		return fx.PutDKIM(ctx, cmd)
	case relay.ChangeDKIM:
		return nil, fx.ChangeDKIM(ctx, cmd)
	case relay.SetStatus:
		return nil, fx.SetStatus(ctx, cmd)
	case directory.PutAccounts:
		return fx.PutAccounts(ctx, cmd)
	case directory.PutDomains:
		return fx.PutDomains(ctx, cmd)
	case directory.RemoveDomain:
		return nil, fx.RemoveDomain(ctx, cmd)
	case directory.PurgeDomain:
		return nil, fx.PurgeDomain(ctx, cmd)
	case spool.SetLifetimes:
		return nil, fx.SetLifetimes(ctx, cmd)
	case learned.ChangeRecipients:
		return fx.ChangeRecipients(ctx, cmd)
	case sources.Remove:
		return nil, fx.apply(func(txn *spool.Txn) error { return cmd.Apply(txn.Tx, txn.Now) })
	case spool.Trigger:
		return fx.Trigger(ctx, cmd)
	case directory.Announce:
		return nil, fx.Announce(ctx, cmd)
	case directory.WithdrawAnnouncement:
		return nil, fx.WithdrawAnnouncement(ctx, cmd)
	case lists.Put:
		return fx.PutLists(ctx, cmd)
	case policy.Put:
		return fx.PutPolicy(ctx, cmd)
	case users.Put:
		return nil, fx.PutUser(ctx, cmd)
	case users.Remove:
		return nil, fx.RemoveUser(ctx, cmd)
	case users.EndSessions:
		return fx.EndSessions(ctx, cmd)
	case users.ViewAccount:
		return nil, fx.ViewAccount(ctx, cmd)
	case users.ViewMessage:
		return nil, fx.ViewMessage(ctx, cmd)
	case folders.StartExport:
		if err := cmd.Check(); err != nil {
			return nil, err
		}
		return nil, fx.apply(func(txn *spool.Txn) error {
			return directory.AuditRecord{By: cmd.By, Action: "queue export", Object: cmd.Selection}.Apply(txn.Tx, txn.Now)
		})
	case users.CountTOTPAttempt:
		return nil, fx.CountTOTPAttempt(ctx, cmd)
	case users.PutTOTP:
		return nil, fx.PutTOTP(ctx, cmd)
	case users.PutPasskey:
		return nil, fx.PutPasskey(ctx, cmd)
	case users.RemovePasskey:
		return nil, fx.RemovePasskey(ctx, cmd)
	case users.AssignPartner:
		return nil, fx.AssignPartner(ctx, cmd)
	}
	return nil, req.Unsupported()
}

func (fx *fixture) PutServer(_ context.Context, c relay.PutServer) error {
	return fx.apply(func(txn *spool.Txn) error { _, _, err := c.Apply(txn.Tx, txn.Now); return err })
}

func (fx *fixture) RemoveServer(_ context.Context, c relay.RemoveServer) error {
	return fx.apply(func(txn *spool.Txn) error { _, err := c.Apply(txn.Tx); return err })
}

func (fx *fixture) PutForward(_ context.Context, c relay.PutForward) error {
	return fx.apply(func(txn *spool.Txn) error { _, _, err := c.Apply(txn.Tx, txn.Now); return err })
}

func (fx *fixture) RemoveForward(_ context.Context, c relay.RemoveForward) error {
	return fx.apply(func(txn *spool.Txn) error { _, err := c.Apply(txn.Tx); return err })
}

func (fx *fixture) PutSecrets(_ context.Context, c credentials.Put) (done []credentials.PutResult, err error) {
	err = fx.apply(func(txn *spool.Txn) error {
		done, err = c.Apply(txn.Tx, txn.Now, func(c relay.Client) (mail.Time, error) {
			a, err := directory.Reader{R: txn.Tx}.Account(c.Login)
			if a == nil {
				return 0, errors.Join(mail.Fail(mail.NotFound, "no account"), err)
			}
			return a.Created, err
		})
		return err
	})
	return done, err
}

func (fx *fixture) RemoveSecret(_ context.Context, c credentials.Remove) error {
	return fx.apply(func(txn *spool.Txn) error { return c.Apply(txn.Tx) })
}

func (fx *fixture) Credentials() credentials.Reader { return credentials.Reader{R: fx.store} }

func (fx *fixture) PutDKIM(_ context.Context, c relay.PutDKIM) (selector string, err error) {
	return selector, fx.apply(func(txn *spool.Txn) error { selector, err = c.Apply(txn.Tx, txn.Now); return err })
}

func (fx *fixture) ChangeDKIM(_ context.Context, c relay.ChangeDKIM) error {
	return fx.apply(func(txn *spool.Txn) error { _, err := c.Apply(txn.Tx, txn.Now, 5*24*time.Hour); return err })
}

func (fx *fixture) SetStatus(_ context.Context, c relay.SetStatus) error {
	return fx.apply(func(txn *spool.Txn) error { _, err := c.Apply(txn.Tx, txn.Now); return err })
}

func (fx *fixture) Relay() relay.Reader { return relay.Reader{R: fx.store} }

// apply runs a command in one batch.
func (fx *fixture) apply(f func(txn *spool.Txn) error) error {
	fx.mu.Lock()
	defer fx.mu.Unlock()
	if fx.commandErr != nil {
		return fx.commandErr
	}
	batch := fx.store.Begin()
	tx := kv.NewOverlay(batch)
	txn := &spool.Txn{Tx: tx, Now: mail.At(time.Now().Add(fx.commandOffset + fx.clockOffset)), Settings: spool.DefaultSettings(),
		NewID: func() mail.ID { fx.lastID++; return mail.NewID(fx.lastID, 0) }}
	txn.Charge = func(q spool.QueueName, size int64) (spool.TargetResult, error) {
		login := q.Login()
		a, err := directory.Reader{R: tx}.Account(login)
		if err != nil || a == nil {
			return spool.TargetResult{Refusal: spool.NoAccount}, err
		}
		if q.IsQuarantine() {
			return spool.TargetResult{}, nil
		}
		if u, err := quota.Get(tx, login); err != nil || u.Bytes+size > fx.limits.QuotaOf(a) {
			return spool.TargetResult{Refusal: spool.OverQuota}, err
		}
		return spool.TargetResult{}, quota.Charge(tx, login, size)
	}
	txn.Refund = func(q spool.QueueName, bytes, n int64) error {
		if q.IsQuarantine() {
			return nil
		}
		return quota.Refund(tx, q.Login(), bytes, n)
	}
	if err := f(txn); err != nil {
		batch.Discard()
		return err
	}
	if err := tx.Apply(); err != nil {
		return err
	}
	return batch.Commit()
}

func (fx *fixture) CommonProtocol() (int, error) { return 26, nil }

func (fx *fixture) PutAccounts(_ context.Context, c directory.PutAccounts) (out []directory.PutResult, err error) {
	protocol, _ := fx.CommonProtocol()
	c.Protocol = directory.Protocol(protocol)
	return out, fx.apply(func(txn *spool.Txn) error { out, err = c.Apply(txn.Tx, txn.Now); return err })
}

func (fx *fixture) PutDomains(_ context.Context, c directory.PutDomains) (out []directory.PutResult, err error) {
	return out, fx.apply(func(txn *spool.Txn) error { out, err = c.Apply(txn.Tx, txn.Now); return err })
}

func (fx *fixture) RemoveAccount(_ context.Context, c directory.RemoveAccount) error {
	return fx.apply(func(txn *spool.Txn) error { return c.Apply(txn.Tx, txn.Now) })
}

func (fx *fixture) RemoveDomain(_ context.Context, c directory.RemoveDomain) error {
	return fx.apply(func(txn *spool.Txn) error { return c.Apply(txn.Tx, txn.Now) })
}

// The next two methods are stubs. The tests in cluster/machine and cmd/bsmtpd cover them.
func (fx *fixture) PurgeDomain(context.Context, directory.PurgeDomain) error { return nil }
func (fx *fixture) Reassign(context.Context, spool.Reassign) (spool.ReassignResult, error) {
	return spool.ReassignResult{}, nil
}

func (fx *fixture) SetLifetimes(_ context.Context, c spool.SetLifetimes) error {
	return fx.apply(func(txn *spool.Txn) error {
		d, err := directory.Reader{R: txn.Tx}.Domain(c.Domain)
		if err == nil {
			_, _, err = c.Apply(txn, spool.AccountQueue(d.Login), d.Created)
		}
		return err
	})
}

func (fx *fixture) Learned() learned.Reader { return learned.Reader{R: fx.store} }

func (fx *fixture) ChangeRecipients(_ context.Context, c learned.ChangeRecipients) (done learned.ChangeResult, err error) {
	return done, fx.apply(func(txn *spool.Txn) error {
		d, err := directory.Reader{R: txn.Tx}.Domain(c.Domain)
		if err == nil {
			done, err = c.Apply(txn.Tx, txn.Now, d.Login)
		}
		return err
	})
}

func (fx *fixture) Login(_ context.Context, e directory.Event) (out directory.EventResult, err error) {
	return out, fx.apply(func(txn *spool.Txn) error {
		if out, err = e.Timed().Apply(txn.Tx, txn.Now, 0); err != nil || !out.TriggersPush {
			return err
		}
		out.Debounced, out.Queued, err = txn.LoginTrigger(spool.AccountQueue(out.Login))
		return err
	})
}

func (fx *fixture) Act(_ context.Context, c spool.Act) (out spool.ActResult, err error) {
	err = fx.apply(func(txn *spool.Txn) error {
		var busy []spool.Item
		var free []spool.Item
		for _, it := range c.Items {
			if fx.busy[it.ID] {
				busy = append(busy, it)
			} else {
				free = append(free, it)
			}
		}
		c.Items = free
		txn.TrashBounced = c.Action == spool.ActRemove || c.Action == spool.ActBounce // a node proposes spool.ActWithTrash
		out, err = c.Apply(txn)
		out.Busy = append(out.Busy, busy...)
		if err == nil {
			err = directory.AuditRecord{By: c.By, Action: "queue " + c.Action.String(), Object: strings.TrimSpace(fmt.Sprint(out.Done, " ", c.Filter)), Reason: c.Reason}.Apply(txn.Tx, txn.Now)
		}
		return err
	})
	if err == nil && len(out.Busy) > 0 {
		err = mail.Fail(mail.Conflict, "busy")
	}
	return out, err
}

func (fx *fixture) HoldQueue(_ context.Context, c spool.HoldQueue) error {
	return fx.apply(func(txn *spool.Txn) error { return c.Apply(txn) })
}

func (fx *fixture) Trigger(_ context.Context, c spool.Trigger) (out spool.TriggerResult, err error) {
	return out, fx.apply(func(txn *spool.Txn) error { out, err = c.Apply(txn); return err })
}

func (fx *fixture) Suspend(_ context.Context, c spool.Suspend) error {
	return fx.apply(func(txn *spool.Txn) error { return c.Apply(txn) })
}

func (fx *fixture) Announce(_ context.Context, c directory.Announce) error {
	return fx.apply(func(txn *spool.Txn) error { return c.Apply(txn.Tx, txn.Now) })
}

func (fx *fixture) WithdrawAnnouncement(_ context.Context, c directory.WithdrawAnnouncement) error {
	return fx.apply(func(txn *spool.Txn) error { return c.Apply(txn.Tx, txn.Now) })
}

func (fx *fixture) PutLists(_ context.Context, c lists.Put) (out []lists.PutResult, err error) {
	return out, fx.apply(func(txn *spool.Txn) error {
		out, err = c.Apply(txn.Tx, txn.Now, func(login mail.Login, _ mail.Domain) error {
			a, err := directory.Reader{R: txn.Tx}.Account(login)
			_, err = endpoint.RequireFound(a, err, "account", login)
			return err
		})
		return err
	})
}

func (fx *fixture) PutPolicy(_ context.Context, c policy.Put) (out policy.PutResult, err error) {
	return out, fx.apply(func(txn *spool.Txn) error {
		if out, err = c.Apply(txn.Tx); err == nil && !fx.hasOldNode {
			_, err = c.MarkEnforced(txn.Tx, out)
		}
		return err
	})
}

func (fx *fixture) Policy() policy.Reader { return policy.Reader{R: fx.store} }

func (fx *fixture) ReleaseQuarantine(_ context.Context, c spool.ReleaseQuarantine) (out spool.ActResult, err error) {
	return out, fx.apply(func(txn *spool.Txn) error { out, err = c.Apply(txn); return err })
}

func (fx *fixture) ForwardQuarantined(_ context.Context, c spool.ForwardQuarantined, h history.Arrival) (out spool.EnqueueResult, err error) {
	fx.forwarded = append(fx.forwarded, h.Forwards...)
	fx.released = h
	return out, fx.apply(func(txn *spool.Txn) error {
		a, err := c.Prepare(txn)
		if err == nil {
			out, err = txn.EnqueueFiltered(a, nil)
		}
		if err == nil {
			err = c.Complete(txn, out.ID)
		}
		return err
	})
}

func (fx *fixture) Lists() lists.Reader { return lists.Reader{R: fx.store} }

func (fx *fixture) Folders() folders.Reader { return folders.Reader{R: fx.store} }

func (fx *fixture) Spool() spool.Reader {
	return spool.Reader{R: messageCounter{fx.store, &fx.messageReads}, Remote: fx.remote}
}

func (fx *fixture) Directory() directory.Reader {
	return directory.Reader{R: fx.store, ProviderDomains: []mail.Domain{"provider.example"}}
}

func (fx *fixture) Quota() quota.Reader { return quota.Reader{R: fx.store} }

func (fx *fixture) History() history.Reader { return history.Reader{R: fx.store} }

// Now returns the fixture's time. It ignores commandOffset, which backdates records without moving the clock.
func (fx *fixture) Now() mail.Time { return mail.At(time.Now()).Add(fx.clockOffset) }

func (fx *fixture) Settings() (spool.Settings, directory.Limits) {
	return spool.DefaultSettings(), fx.limits
}

// Test helpers.

// fakeLDAP stores LDAP sources, and never syncs them.
type fakeLDAP struct{ fx *fixture }

func (l fakeLDAP) Configure(_ context.Context, c sources.Configure) error {
	return l.fx.apply(func(txn *spool.Txn) error { return c.Apply(txn.Tx, txn.Now) })
}

func (fakeLDAP) CountRequest(mail.Login) error                         { return nil }
func (fakeLDAP) Sync(context.Context, sources.Key, string, bool) error { return nil }

// NewDryRun implements endpoint.Node.
func (fx *fixture) NewDryRun() (command.Proposer, directory.Reader, error) {
	run, err := dryrun.New(fx.store, fx.Now)
	dir := fx.Directory()
	dir.R = run.State()
	return run, dir, err
}
