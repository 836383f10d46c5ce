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
const keptSuffix = ".kept"

func restOf(name string) string { return "rest-" + name + refusedSuffix }

// nextOf is the name of what is left of a message: a-1.mail of a.mail, then a-2.mail.
func nextOf(name string) string {
	base := strings.TrimSuffix(name, maildrop.Suffix)
	n := 0
	if i := strings.LastIndexByte(base, '-'); i >= 0 {
		if last, err := strconv.Atoi(base[i+1:]); err == nil && last > 0 {
			base, n = base[:i], last
		}
	}
	return base + "-" + strconv.Itoa(n+1) + maildrop.Suffix
}

// without leaves out a recipient in the world whom the desk has refused.
func (p *parcel) without(to mail.Address, why *refusal) {
	for i := range p.targets {
		t := &p.targets[i]
		t.To = slices.DeleteFunc(t.To, func(r mail.Recipient) bool { return t.Queue.IsOutbound() && r.Address == to })
	}
	p.targets = slices.DeleteFunc(p.targets, func(t spool.Target) bool { return len(t.To) == 0 })
	if why.final {
		p.rest, p.never = append(p.rest, string(to)), why
	} else {
		p.late, p.notNow = append(p.late, string(to)), why
	}
}

// leaveRest writes the files for those who do not get the message with the others.
func (p *parcel) leaveRest(l maildrop.Letter, text []byte) error {
	from := string(p.env.From) // the files are the server's own
	l.From = &from
	for name, to := range map[string][]string{restOf(p.name): p.rest, p.name + keptSuffix: p.late} {
		if len(to) == 0 {
			if err := p.removeOld(name); err != nil {
				return err
			}
			continue
		}
		l.To = to
		file, err := maildrop.Write(l, text)
		if err == nil {
			err = host.WriteFile(p.deps.Host.FS, p.path(name), file)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// removeOld removes what an earlier try has left.
func (k *Collector) removeOld(name string) error {
	if _, err := k.deps.Host.FS.Stat(k.path(name)); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return k.deps.Host.FS.Remove(k.path(name))
}

// tellRest says who does not get the message that the others have: it is not tried again for that.
func (p *parcel) tellRest(ctx context.Context, l maildrop.Letter, text []byte) {
	if len(p.rest) > 0 {
		l.To = p.rest
		if err := p.giveBack(ctx, "rest-"+p.name, p.by, l, text, p.never.Error()); err != nil {
			p.deps.Log.Warn("cannot send a bounce for the rejected recipients of a local submission", "file", p.name, "error", err)
		}
		p.files.WithLabelValues("refused").Inc()
		p.deps.Log.Warn("local submission rejected for some recipients; a copy is kept", "file", p.path(restOf(p.name)), "to", p.rest, "why", p.never)
	}
	if len(p.late) > 0 {
		p.files.WithLabelValues("later").Inc()
		p.deps.Log.Info("local submission deferred for some recipients", "file", p.path(nextOf(p.name)), "to", p.late, "why", p.notNow)
	}
}

// goOn lets the rest of a message that is stored be tried.
func (k *Collector) goOn(name string) error {
	next := nextOf(name)
	err := k.deps.Host.FS.Rename(k.path(name+keptSuffix), k.path(next))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	}
	k.later[next] = time.Now().Add(tryAgain)
	return host.SyncDir(k.deps.Host.FS, k.dir)
}

// unsplit removes what was written for some recipients of a message that nobody gets.
func (k *Collector) unsplit(name string) {
	for _, one := range []string{restOf(name), name + keptSuffix} {
		if err := k.removeOld(one); err != nil {
			k.deps.Log.Warn("cannot remove an obsolete pickup file", "file", k.path(one), "error", err)
		}
	}
}
