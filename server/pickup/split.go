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

// Of a message that not all recipients can have two more files are made. That for those who never
// get it is for the operator, as every refused one. That for those who may get it later becomes a
// message of its own when the spool has the first one: until then it has a name that nobody takes.
const deferredSuffix = ".kept"

func rejectedName(name string) string { return "rest-" + name + refusedSuffix }

// retryName is the name of what is left of a message: a-1.mail of a.mail, then a-2.mail.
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

// dropRecipient leaves out a recipient in the world whom the desk has refused.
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

// writeSplitFiles writes the files for those who do not get the message with the others.
func (s *submission) writeSplitFiles(env maildrop.Envelope, data []byte) error {
	from := string(s.env.From) // the files are the server's own
	env.From = &from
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

// removeIfExists removes what an earlier try has left.
func (c *Collector) removeIfExists(name string) error {
	if _, err := c.deps.Host.FS.Stat(c.path(name)); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return c.deps.Host.FS.Remove(c.path(name))
}

// reportSplit says who does not get the message that the others have: it is not tried again for that.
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

// scheduleDeferred lets the rest of a message that is stored be tried.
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

// removeSplitFiles removes what was written for some recipients of a message that nobody gets.
func (c *Collector) removeSplitFiles(name string) {
	for _, file := range []string{rejectedName(name), name + deferredSuffix} {
		if err := c.removeIfExists(file); err != nil {
			c.deps.Log.Warn("cannot remove an obsolete pickup file", "file", c.path(file), "error", err)
		}
	}
}
