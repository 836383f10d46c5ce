package notice

import (
	"fmt"
	"net/url"

	"bsmtpd/delivery/mailgen"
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
		locale = mailgen.English
	}
	now := v.Now()
	place := v.Hostname
	if u, err := url.Parse(link); err == nil && u.Host != "" { // whoever gets it knows the pages, and no node
		place = u.Hostname()
	}
	l := &mailgen.Text{Catalog: sentences[locale], Host: v.Hostname, Placeholders: []string{"{minutes}", minutes, "{place}", place}}
	subject, err := l.Sentence("subject-link")
	if err == nil {
		err = l.Add(0, "link-intro")
	}
	if err != nil {
		return spool.Enqueue{}, nil, err
	}
	l.BlankLine()
	l.Body.WriteString(link + crlf) // on a line of its own, however long
	l.BlankLine()
	if err := l.Add(0, "link-not-you"); err != nil {
		return spool.Enqueue{}, nil, err
	}
	body := buildMessage(l, locale, who, subject, fmt.Sprintf("<link.%s@%s>", mail.ID(now), v.Hostname), now)
	return letterTo(who, body), body, nil
}

// Withheld returns the notice that is sent instead of a login link if others could read mail to the contact address.
func (v *Inviter) Withheld(who People, login mail.Login) (spool.Enqueue, []byte, error) {
	locale := who.Locale
	if !locale.Valid() {
		locale = mailgen.English
	}
	l := &mailgen.Text{Catalog: sentences[locale], Host: v.Hostname, Account: string(login)}
	subject, err := l.Sentence("subject-link-withheld")
	if err != nil {
		return spool.Enqueue{}, nil, err
	}
	for _, paragraph := range []string{"link-withheld-why", "link-withheld-remedy"} {
		if err := l.Add(0, paragraph); err != nil {
			return spool.Enqueue{}, nil, err
		}
		l.BlankLine()
	}
	now := v.Now()
	body := buildMessage(l, locale, who, subject, fmt.Sprintf("<link.%s@%s>", mail.ID(now), v.Hostname), now)
	return letterTo(who, body), body, nil
}
