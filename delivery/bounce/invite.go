package bounce

import (
	"fmt"
	"net/url"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Inviter writes letters with a link by which somebody can log in.
type Inviter struct {
	Hostname string
	Now      func() mail.Time
}

// Letter is one to who asked for it. The link shows a page, on which a button logs him in: programs
// that look at all links of a letter use up nothing.
func (v *Inviter) Letter(who People, link, minutes string) (spool.Enqueue, []byte, error) {
	locale := who.Locale
	if !locale.Valid() {
		locale = English
	}
	now := v.Now()
	place := v.Hostname
	if u, err := url.Parse(link); err == nil && u.Host != "" { // whoever gets it knows the pages, and no node
		place = u.Hostname()
	}
	l := &letter{texts: sentences[locale], host: v.Hostname, more: []string{"{minutes}", minutes, "{place}", place}}
	subject, err := l.sentence("subject-link")
	if err == nil {
		err = l.say(0, "link-intro")
	}
	if err != nil {
		return spool.Enqueue{}, nil, err
	}
	l.gap()
	l.b.WriteString(link + crlf) // on a line of its own, however long
	l.gap()
	if err := l.say(0, "link-not-you"); err != nil {
		return spool.Enqueue{}, nil, err
	}
	body := notice(l, locale, who, subject, fmt.Sprintf("<link.%s@%s>", mail.ID(now), v.Hostname), now)
	return letterTo(who, body), body, nil
}

// Withheld returns the notice that is sent instead of a login link if others could read mail to the contact address.
func (v *Inviter) Withheld(who People, login mail.Login) (spool.Enqueue, []byte, error) {
	locale := who.Locale
	if !locale.Valid() {
		locale = English
	}
	l := &letter{texts: sentences[locale], host: v.Hostname, account: string(login)}
	subject, err := l.sentence("subject-link-withheld")
	if err != nil {
		return spool.Enqueue{}, nil, err
	}
	for _, paragraph := range []string{"link-withheld-why", "link-withheld-remedy"} {
		if err := l.say(0, paragraph); err != nil {
			return spool.Enqueue{}, nil, err
		}
		l.gap()
	}
	now := v.Now()
	body := notice(l, locale, who, subject, fmt.Sprintf("<link.%s@%s>", mail.ID(now), v.Hostname), now)
	return letterTo(who, body), body, nil
}
