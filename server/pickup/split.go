package pickup

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"strconv"
	"strings"
	"time"

	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/server/pickup/maildrop"
	"bsmtpd/spool"
)

// deferredSuffix marks the file that holds a message's deferred recipients.
//
// If a message cannot be queued for all recipients, up to two split files are written. The file for rejected
// recipients is left for the operator, like any rejected file. The file for deferred recipients becomes a new
// pickup file once the original is queued. Until then, this suffix hides it from scans.
const deferredSuffix = ".kept"

func rejectedName(name string) string { return "rest-" + name + refusedSuffix }

// retryName returns the name of the pickup file for a message's deferred recipients: a.mail becomes a-1.mail, then
// a-2.mail.
func retryName(name string) string {
	base := strings.TrimSuffix(name, maildrop.Suffix)
	n := 0
	if i := strings.LastIndexByte(base, '-'); i >= 0 {
		if last, err := strconv.Atoi(base[i+1:]); err == nil && last > 0 {
			base, n = base[:i], last
		}
	}
	return base + "-" + strconv.Itoa(n+1) + maildrop.Suffix
}

// dropRecipient moves an outbound recipient that OutboundChecker refused from the targets to the rejected or
// deferred list.
func (s *submission) dropRecipient(to mail.Address, rej *rejection) {
	for i := range s.targets {
		t := &s.targets[i]
		t.To = slices.DeleteFunc(t.To, func(r mail.Recipient) bool { return t.Queue.IsOutbound() && r.Address == to })
	}
	s.targets = slices.DeleteFunc(s.targets, func(t spool.Target) bool { return len(t.To) == 0 })
	if rej.permanent {
		s.rejected, s.rejectErr = append(s.rejected, string(to)), rej
	} else {
		s.deferred, s.deferErr = append(s.deferred, string(to)), rej
	}
}

// writeSplitFiles writes the files for the rejected and the deferred recipients.
func (s *submission) writeSplitFiles(env maildrop.Envelope, data []byte) error {
	from := string(s.env.From) // the server owns the new files, so the sender and the user must be explicit
	env.From, env.Submitter = &from, &maildrop.User{UID: s.owner.UID, Name: s.owner.User}
	for name, to := range map[string][]string{rejectedName(s.name): s.rejected, s.name + deferredSuffix: s.deferred} {
		if len(to) == 0 {
			if err := s.removeIfExists(name); err != nil {
				return err
			}
			continue
		}
		env.To = to
		file, err := maildrop.Encode(env, data)
		if err == nil {
			err = host.WriteFile(s.deps.Host.FS, s.path(name), file)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// removeIfExists removes a file that an earlier attempt may have left.
func (c *Collector) removeIfExists(name string) error {
	if _, err := c.deps.Host.FS.Stat(c.path(name)); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return c.deps.Host.FS.Remove(c.path(name))
}

// reportSplit bounces the rejected recipients of a queued message, and logs the rejected and deferred ones. A
// failed bounce is not retried.
func (s *submission) reportSplit(ctx context.Context, env maildrop.Envelope, data []byte) {
	if len(s.rejected) > 0 {
		env.To = s.rejected
		if err := s.bounce(ctx, "rest-"+s.name, s.owner, env, data, s.rejectErr.Error()); err != nil {
			s.deps.Log.Warn("cannot send a bounce for the rejected recipients of a local submission", "file", s.name, "error", err)
		}
		s.outcomes.WithLabelValues("refused").Inc()
		s.deps.Log.Warn("local submission rejected for some recipients; a copy is kept", "file", s.path(rejectedName(s.name)), "to", s.rejected, "why", s.rejectErr)
	}
	if len(s.deferred) > 0 {
		s.outcomes.WithLabelValues("later").Inc()
		s.deps.Log.Info("local submission deferred for some recipients", "file", s.path(retryName(s.name)), "to", s.deferred, "why", s.deferErr)
	}
}

// scheduleDeferred turns the deferred recipients' file of a queued message, if any, into a pickup file and
// schedules its retry.
func (c *Collector) scheduleDeferred(name string) error {
	next := retryName(name)
	err := c.deps.Host.FS.Rename(c.path(name+deferredSuffix), c.path(next))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	}
	c.retryAt[next] = time.Now().Add(retryInterval)
	return host.SyncDir(c.deps.Host.FS, c.dir)
}

// removeSplitFiles removes the split files of a message that was rejected entirely.
func (c *Collector) removeSplitFiles(name string) {
	for _, file := range []string{rejectedName(name), name + deferredSuffix} {
		if err := c.removeIfExists(file); err != nil {
			c.deps.Log.Warn("cannot remove an obsolete pickup file", "file", c.path(file), "error", err)
		}
	}
}
